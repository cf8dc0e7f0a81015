/** Advances the store's logical clock from every node while any key has a TTL; see ttl.ts. */
import * as Effect from "effect/Effect"
import { readStale, SIZE_QUERY, submit } from "./client.ts"
import { makeCommand } from "./commands.ts"

const SECOND_MS = 1_000

/** Runs indefinitely and ignores all errors. It requires a client of the group. */
export const runTtlTicker = Effect.suspend(() => {
  /** The store's clock at the previous poll, one second ago. */
  let seen = -1
  const poll = Effect.gen(function* () {
    const { responses } = yield* readStale(SIZE_QUERY)
    const { seconds = 0, ttlKeys = 0 } = responses[0]?.size ?? {}
    // If another node has advanced the clock since the previous poll, leave the next tick to it.
    const isDue = ttlKeys > 0 && seconds === seen
    if (isDue) yield* submit(makeCommand({ case: "tick", value: seconds }))
    seen = isDue ? seconds + 1 : seconds
  })
  return poll.pipe(Effect.ignore, Effect.andThen(Effect.sleep(SECOND_MS)), Effect.forever)
})
