/** Typed calls of the application that a group replicates. */
import type { DescMessage, MessageInitShape } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import { Quorum, StateMachine } from "quorate"
import type { Result } from "quorate/gen/quorate/v1/application_pb.js"
import { Pbft } from "../../gen/pbft/v1/pbft_quorate.ts"

const getContent = ({ content }: Result): Uint8Array => content
/** The results of a quorum are never taken back, even if they are tentative (5.1). */
const ORDERED = Quorum.matching(getContent, { tentative: true })
const MATCHING_QUORUM = Quorum.matching(getContent, { quorum: (system) => system.quorum })

/** With one silent node, one that lags could else keep a read waiting. */
const READ_OPTIONS = { timeoutMs: 1_000 }

/** @param options of operations that get a place in the order */
export const makeClient = <State, Op extends DescMessage, Res extends DescMessage>(
  stateMachine: StateMachine.StateMachine<State, Op, Res>,
  options?: { readonly timeoutMs: number }
) => {
  const decoded = Effect.map((result: Result) => StateMachine.decodeResult(stateMachine, result))
  /** Runs an operation once, in its place of the one order. */
  const submit = (operation: MessageInitShape<Op>) =>
    Pbft.use((pbft) =>
      pbft.submit(StateMachine.encodeOperation(stateMachine, operation), ORDERED, options)
    ).pipe(decoded)
  /**
   * Reads. That takes one round trip, if a quorum gives the same result (5.1). If none does within
   * a second, or because somebody writes just then, the operation gets a place in the order.
   */
  const read = (operation: MessageInitShape<Op>) =>
    Pbft.use((pbft) =>
      pbft.read(
        StateMachine.encodeOperation(stateMachine, operation),
        MATCHING_QUORUM,
        READ_OPTIONS
      )
    ).pipe(
      decoded,
      Effect.catchTag("CallError", () => submit(operation))
    )
  return { submit, read }
}
