/** Each node counts the seconds of the store while it has keys with a TTL: ttl.ts. */
import * as Effect from "effect/Effect"
import { readStale, SIZE_QUERY, submit } from "./client.ts"
import { makeCommand } from "./commands.ts"

const SECOND_MS = 1_000

/** Runs for ever. It needs a client of the group, and survives whatever fails. */
export const runTtlTicker = Effect.suspend(() => {
  /** The store had counted so many seconds when this node looked last, a second ago. */
  let seen = -1
  const look = Effect.gen(function* () {
    const { responses } = yield* readStale(SIZE_QUERY)
    const { seconds = 0, ttlKeys = 0 } = responses[0]?.size ?? {}
    // If another node has counted meanwhile, it does so next time, too.
    const isDue = ttlKeys > 0 && seconds === seen
    if (isDue) yield* submit(makeCommand({ case: "tick", value: seconds }))
    seen = isDue ? seconds + 1 : seconds
  })
  return look.pipe(Effect.ignore, Effect.andThen(Effect.sleep(SECOND_MS)), Effect.forever)
})
