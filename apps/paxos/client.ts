/** Typed calls of the application that a group replicates with Paxos. */
import { type DescMessage, equals, type MessageInitShape } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import { type NodeId, Quorum, StateMachine } from "quorate"
import { Paxos, type Query } from "../../gen/paxos/v1/paxos_quorate.ts"

export interface CallOptions {
  readonly timeoutMs?: number
  /**
   * An operation goes to the leader alone, and to the others after so many milliseconds. That costs
   * less where all nodes are near. Default: all get it, and the nearest one answers.
   */
  readonly hedgeMs?: number
  /** Default: all nodes, so that the next leader proposes the operation if this one dies. */
  readonly to?: ReadonlyArray<NodeId>
}

export const makeClient = <State, Op extends DescMessage, Res extends DescMessage>(
  stateMachine: StateMachine.StateMachine<State, Op, Res>
) => {
  /** Runs an operation once, in its place of the one order. */
  const submit = (operation: MessageInitShape<Op>, options?: CallOptions) =>
    Paxos.use((paxos) =>
      paxos.submit(StateMachine.encodeOperation(stateMachine, operation), undefined, options)
    ).pipe(Effect.map((result) => StateMachine.decodeResult(stateMachine, result)))
  /** Asks an "elect" quorum. One of these nodes has everything that anybody was told before. */
  const readEach = (operation: MessageInitShape<Op>, options?: CallOptions) => {
    const query = { ...StateMachine.encodeOperation(stateMachine, operation), latest: true }
    return Paxos.use((paxos) => paxos.read(query, Quorum.named("elect"), options)).pipe(
      Effect.map((votes) =>
        votes.map(({ message }) => StateMachine.decodeResult(stateMachine, message))
      )
    )
  }
  /**
   * Reads with everything that anybody was told before. The operation gets a place in the order
   * only if the nodes give different results, because somebody writes just then.
   */
  const read = (operation: MessageInitShape<Op>, options?: CallOptions) =>
    Effect.flatMap(readEach(operation, options), ([first, ...others]) =>
      others.every((other) => equals(stateMachine.result, other, first!))
        ? Effect.succeed(first!)
        : submit(operation, options)
    )
  /** Takes the answer of the first node that gives one. It may lack the last changes. */
  const readFirst = (
    operation: MessageInitShape<Op>,
    options?: CallOptions,
    how?: Partial<Pick<Query, "latest" | "leased">>
  ) => {
    const query = { ...StateMachine.encodeOperation(stateMachine, operation), ...how }
    return Paxos.use((paxos) => paxos.read(query, Quorum.first(), options)).pipe(
      Effect.map((result) => StateMachine.decodeResult(stateMachine, result))
    )
  }
  return { submit, read, readEach, readFirst }
}
