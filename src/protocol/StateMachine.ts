/** The interface of a deterministic application that a consensus protocol replicates. */
import type { DescMessage, MessageInitShape, MessageShape } from "@bufbuild/protobuf"
import type { Result } from "../../gen/quorate/v1/application_pb.ts"
import { disown } from "../base/wrappingWriter.ts"
import { OperationRejectedError } from "../server/engine/types/operationRejectedError.ts"
import { getCodec } from "./codec.ts"
import type { ReadOnly } from "./stateful.ts"

export { OperationRejectedError }

/**
 * A deterministic application that Multi-Paxos, PBFT or Heterogeneous Paxos can replicate.
 *
 * @typeParam State the replicated state
 * @typeParam Op the Protobuf schema of operations
 * @typeParam Res the Protobuf schema of results
 * @example
 * ```ts
 * import type { StateMachine } from "quorate"
 * import { AddedSchema, SumSchema } from "./gen/counter/v1/simple_quorate.ts"
 *
 * type Counter = StateMachine.StateMachine<{ sum: number }, typeof AddedSchema, typeof SumSchema>
 *
 * export const counter: Counter = {
 *   operation: AddedSchema,
 *   result: SumSchema,
 *   initial: () => ({ sum: 0 }),
 *   apply: (state, { amount }) => ({ sum: (state.sum += amount) }),
 *   read: (state) => ({ sum: state.sum })
 * }
 * ```
 */
export interface StateMachine<State, Op extends DescMessage, Res extends DescMessage> {
  /**
   * The message type of operations. An operation with a field or enum value that this type does not
   * define is rejected. Never remove a field, because a restarted node executes its log again.
   */
  readonly operation: Op
  /** The message type of results. */
  readonly result: Res
  /** Creates the initial state, which must be plain data. */
  readonly initial: () => State
  /**
   * Enables tentative execution: PBFT executes an operation as soon as it is prepared, which saves
   * one message delay, and rolls it back if a different operation commits. The state must be a
   * `Table` or an object of tables. `apply` must have no side effects, because it can see
   * operations that never commit. Paxos and Heterogeneous Paxos ignore this option.
   *
   * @defaultValue false
   * @source Castro and Liskov, Practical Byzantine Fault Tolerance, OSDI 1999, section 5.1
   */
  readonly tentative?: boolean
  /**
   * Validates an operation before it executes. It must be a pure function of its arguments.
   *
   * @param reads true if the operation was submitted as read-only
   * @returns an error message to reject the operation, or `undefined` to accept it
   */
  readonly validate?: (operation: MessageShape<Op>, reads: boolean) => string | undefined
  /**
   * Executes a committed operation, modifying the state in place, and returns its result. It must
   * be deterministic. Unless {@link tentative} is set, it receives an operation only once the
   * decision is durable. A restarted node replays its log, so side effects can repeat.
   * Do not modify the operation, because its `bytes` fields share memory with the encoded batch.
   *
   * To fail only the call, throw an {@link OperationRejectedError} before modifying the state. Any
   * other exception halts the node.
   */
  readonly apply: (
    state: State,
    operation: MessageShape<Op>,
    about: OperationContext
  ) => MessageInitShape<Res>
  /**
   * Executes a read-only operation and returns its result. Return `undefined` to long-poll: the
   * node retries the read after the state has changed.
   */
  readonly read: (
    state: ReadOnly<State>,
    operation: MessageShape<Op>,
    by: Caller
  ) => MessageInitShape<Res> | undefined
  /**
   * Returns the data that Paxos replicas compare at checkpoints. Define it if correct replicas can
   * represent the same state differently, for example because the state contains a cache.
   *
   * @defaultValue the whole state
   */
  readonly comparable?: (state: State) => unknown
  /**
   * Returns application-specific gauges, keyed by metric name, such as `shop_open_orders`. It runs
   * whenever metrics are collected, and must not modify the state.
   */
  readonly gauges?: (state: ReadOnly<State>) => { readonly [metric: string]: number }
  /**
   * Returns the size of the state in bytes. The node exports the size as a metric, and logs a
   * warning at 80% of {@link OperationContext.stateBytesMax}. It must be deterministic, and should
   * take constant time, because the node calls it at every tick.
   */
  readonly size?: (state: ReadOnly<State>) => number
  /**
   * Returns the number of bytes that an operation would add to {@link size}, which must also be
   * defined. Return 0 or less if the state does not grow. An operation that would exceed
   * {@link OperationContext.stateBytesMax} fails with `invalid_argument` on every replica, and
   * `apply` is not called. It must be deterministic.
   *
   * @defaultValue none, in which case `apply` itself must enforce the limit
   */
  readonly growth?: (state: ReadOnly<State>, operation: MessageShape<Op>) => number
  /**
   * Called after disaster recovery, when the group resumes from a state that may be missing recent
   * operations. Modify the state in place so that identifiers already issued to clients, such as
   * revisions or fencing tokens, are not reused.
   *
   * @param name a hexadecimal string that is unique to this recovery
   */
  readonly onRecovered?: (state: State, name: string) => void
}

/** The identity of the client that submitted an operation. */
export interface Caller {
  /**
   * The client's authenticated public key. The client either signed the operation or, in a
   * crash-tolerant group, authenticated its link. The array is empty if the client is not
   * authenticated, for example because links are plaintext.
   */
  readonly clientKey: Uint8Array
  /**
   * Whether the client is authenticated as an operator. This requires the group file to have an
   * `operators` list. The client's key must be in that list or, in a crash-tolerant group, belong
   * to a member.
   *
   * In a Byzantine group, the value is always false in `apply`. The leader would have to report the
   * client's status to the other replicas, and they could not verify that report.
   */
  readonly isOperator: boolean
}

/**
 * Describes the operation that `apply` is executing. It is identical on every replica, so
 * deterministic code may depend on it.
 */
export interface OperationContext extends Caller {
  /** A permanently unique identifier for the call. */
  readonly call: string
  /**
   * The operation's agreed timestamp, in milliseconds since the Unix epoch. Use it instead of
   * `Date.now()`. It is not monotonic: a leader's clock can be off by up to 10 seconds, so the time
   * can jump back by that much after a leader change.
   */
  readonly timeMs: number
  /**
   * The group's limit on the size of the state, in bytes. Reject operations that would exceed it.
   */
  readonly stateBytesMax: number
}

/**
 * Encodes an operation as the `quorate.v1.Operation` request that a consensus service accepts.
 *
 * @param init the operation's fields
 * @example
 * ```ts
 * import { StateMachine } from "quorate"
 * import { AddedSchema } from "./gen/counter/v1/simple_quorate.ts"
 *
 * export const request = StateMachine.encodeOperation({ operation: AddedSchema }, { amount: 2 })
 * ```
 */
export const encodeOperation = <Op extends DescMessage>(
  { operation }: Pick<StateMachine<never, Op, never>, "operation">,
  init: MessageInitShape<Op>
) => ({ content: disown(getCodec(operation).encode(init)) })

/**
 * Decodes the `quorate.v1.Result` response of a consensus service into the state machine's result
 * type.
 *
 * @throws if the content is not a valid message of that type
 */
export const decodeResult = <Res extends DescMessage>(
  { result }: Pick<StateMachine<never, never, Res>, "result">,
  { content }: Pick<Result, "content">
): MessageShape<Res> => getCodec(result).decode(content) as MessageShape<Res>
