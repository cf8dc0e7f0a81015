/** The typed client of a state machine that is replicated with PBFT. */
import type { DescMessage, MessageInitShape } from "@bufbuild/protobuf"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import { Quorum, StateMachine } from "quorate"
import type { Result } from "quorate/gen/quorate/v1/application_pb.js"
import { Pbft } from "../../gen/pbft/v1/pbft_quorate.ts"

const getContent = ({ content }: Result): Uint8Array => content
/** A tentative result that a quorum has returned is never rolled back (section 5.1). */
const ORDERED = Quorum.matching(getContent, { tentative: true })
const MATCHING_QUORUM = Quorum.matching(getContent, { quorum: (system) => system.quorum })

/** Without a short timeout, one unresponsive and one lagging replica could stall a read. */
const READ_OPTIONS = { timeout: 1_000 }

/**
 * Creates a typed client for a state machine that is replicated with `pbft`. It accepts a result
 * only when enough replicas return the same result. Its methods return Effects that require the
 * `Pbft` service and fail with `CallError`.
 *
 * @param stateMachine the state machine, whose schemas encode operations and decode results
 * @param options `timeout` is the timeout of ordered operations, 5 seconds by default
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import type { StateMachine } from "quorate"
 * import { makePbftClient, Pbft } from "quorate/pbft"
 * import { NodeGroup, runMain } from "quorate/platform-node"
 * import type { AmountSchema, TotalSchema } from "./gen/counter/v1/counter_pb.ts"
 *
 * declare const counter: StateMachine.StateMachine<
 *   { total: number },
 *   typeof AmountSchema,
 *   typeof TotalSchema
 * >
 *
 * const client = makePbftClient(counter)
 *
 * client.submit({ amount: 2 }).pipe(
 *   Effect.tap(({ total }) => Effect.log(total)),
 *   Effect.provide(Pbft.layer),
 *   Effect.provide(NodeGroup.layerFile("group.json")),
 *   runMain
 * )
 * ```
 */
export const makeClient = <Op extends DescMessage, Res extends DescMessage>(
  stateMachine: Pick<StateMachine.StateMachine<never, Op, Res>, "operation" | "result">,
  options?: { readonly timeout: Duration.Input }
) => {
  const decoded = Effect.map((result: Result) => StateMachine.decodeResult(stateMachine, result))
  const submit = (operation: MessageInitShape<Op>) =>
    Pbft.use((pbft) =>
      pbft.submit(StateMachine.encodeOperation(stateMachine, operation), {
        ...options,
        policy: ORDERED
      })
    ).pipe(decoded)
  const read = (operation: MessageInitShape<Op>) =>
    Pbft.use((pbft) =>
      pbft.read(StateMachine.encodeOperation(stateMachine, operation), {
        ...READ_OPTIONS,
        policy: MATCHING_QUORUM
      })
    ).pipe(
      decoded,
      Effect.catchTag("CallError", () => submit(operation))
    )
  return {
    /**
     * Commits an operation to the replicated log, executes it at most once and returns its result.
     */
    submit,
    /**
     * Performs a linearizable read. It takes one round trip if a quorum returns the same result
     * within one second. Otherwise, for example during a concurrent write, it falls back to
     * `submit`.
     */
    read
  }
}
