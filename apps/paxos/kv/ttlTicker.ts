/** Each node counts the seconds of the store while it has temporary keys: ttl.ts. */
import * as Effect from "effect/Effect"
import { readStale, SIZE_QUERY, submit } from "./client.ts"
import { makeCommand } from "./commands.ts"

const SECOND_MS = 1_000

/** Runs for ever. It needs a client of the group, and survives whatever fails. */
export const runTtlTicker = Effect.suspend(() => {
  /** The store had counted so many seconds when this node looked last, a second ago. */
  let seen = -1
  const look = Effect.gen(function* () {
    const { answers } = yield* readStale(SIZE_QUERY)
    const { seconds = 0, temporary = 0 } = answers[0]?.size ?? {}
    // If another node has counted meanwhile, it does so next time, too.
    const isDue = temporary > 0 && seconds === seen
    if (isDue) yield* submit(makeCommand({ case: "second", value: seconds }))
    seen = isDue ? seconds + 1 : seconds
  })
  return look.pipe(Effect.ignore, Effect.andThen(Effect.sleep(SECOND_MS)), Effect.forever)
})
