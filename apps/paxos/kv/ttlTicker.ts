/** Advances the store's logical clock from every node while any key has a TTL; see ttl.ts. */
import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import type { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import { Store } from "../../../gen/paxos/v1/store_pb.ts"
import { readStale, SIZE_QUERY, submit } from "./client.ts"
import { makeCommand } from "./commands.ts"
import { definition } from "./store.ts"

const SECOND_MS = 1_000

/**
 * Runs indefinitely and ignores all errors.
 *
 * @param mayHaveTtl whether to poll in this second. Each poll keeps all nodes from going idle.
 * @param withClient provides a client of the group to each poll
 */
export const runTtlTicker = <R>(
  mayHaveTtl: () => boolean,
  withClient: (poll: Effect.Effect<void, never, Paxos>) => Effect.Effect<void, never, R>
) =>
  Effect.suspend(() => {
    /** The store's clock at the previous poll, at least one second ago. */
    let seen = -1
    const poll = Effect.gen(function* () {
      if (!mayHaveTtl()) return
      const { responses } = yield* readStale(SIZE_QUERY)
      const { seconds = 0, ttlKeys = 0 } = responses[0]?.size ?? {}
      // If another node has advanced the clock since the previous poll, leave the next tick to it.
      const isDue = ttlKeys > 0 && seconds === seen
      if (isDue) yield* submit(makeCommand({ case: "tick", value: seconds }))
      seen = isDue ? seconds + 1 : seconds
    })
    return poll.pipe(
      Effect.ignore,
      withClient,
      Effect.andThen(Effect.sleep(SECOND_MS)),
      Effect.forever
    )
  })

/**
 * Returns the store for one node, and a function that shows whether the node has had a key with a
 * TTL since the function's previous call. The node calls `size` about once per second or more, so
 * keys that came from a snapshot are noticed too.
 */
export const observeTtlKeys = () => {
  let hasSeen = false
  const size: typeof definition.size = (state) => {
    hasSeen ||= state.expiryIndex.size > 0
    return definition.size!(state)
  }
  const hasTtl = (): boolean => {
    const result = hasSeen
    hasSeen = false
    return result
  }
  return { store: StateMachine.make(Store, { ...definition, size }), hasTtl }
}
