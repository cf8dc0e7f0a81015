/** The functions of a service's client: one type per kind of call. */
import type { Message } from "@bufbuild/protobuf"
import type * as Effect from "effect/Effect"
import type * as Stream from "effect/Stream"
import type { Metadata } from "../../base/metadata.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { CallError } from "../../client/effect/CallError.ts"
import type { Correctable } from "../../quorum/correctable.ts"
import type { FaultModel } from "../../quorum/FaultModel.ts"
import type { Policy } from "../../quorum/Policy.ts"
import type { Vote } from "../../quorum/Vote.ts"
import type { HandlerError } from "./HandlerError.ts"
import type { Init, KeyOf, Multiparty, OneWay, Streaming, Unary } from "./method.ts"

export interface CallOptions {
  /**
   * Milliseconds until the call fails with `deadline_exceeded`; default 5,000, at most an hour. The
   * deadline travels with the call: the nodes give up too.
   */
  readonly timeoutMs?: number
  /**
   * The nodes to call; default: the whole group. `Configuration` has operations on such arrays.
   * Reuse one array: checks of it are cached.
   */
  readonly to?: ReadonlyArray<NodeId>
  /** Texts for the handlers, of at most 4 KiB together with their names. */
  readonly metadata?: Metadata
}

export interface HedgedCallOptions extends CallOptions {
  /**
   * Saves requests: as many nodes as are enough for the policy get the call first, and the others
   * after so many milliseconds, or as soon as one of the first fails. Default: all nodes get it at
   * once. A good value is the time within which 95 of 100 calls have their answer.
   *
   * A QUORUM call goes to the nearest nodes. A MULTIPARTY call goes to the node that has answered
   * the last one alone: in most protocols that node leads.
   * @source Dean and Barroso, The Tail at Scale, CACM 2013
   */
  readonly hedgeMs?: number
}

/** `Answer`: that of the call's default policy. */
interface Streams<I extends Message, O extends Message, Answer> {
  /** Emits each node's reply as it comes; ends when every node has replied or failed. */
  readonly replies: (request: Init<I>, options?: CallOptions) => Stream.Stream<Vote<O>, CallError>
  /**
   * Makes the same call, and emits answers that improve: what the policy would say to the replies
   * so far, also tentative ones. Each has more nodes behind it than the one before. The last one is
   * the answer of the call.
   */
  readonly correctable: <A = Answer>(
    request: Init<I>,
    policy?: Policy<O, A>,
    options?: HedgedCallOptions
  ) => Stream.Stream<Correctable<A>, CallError>
}
/**
 * Calls all nodes, which run phases among themselves. Succeeds with the policy's answer; default:
 * the reply that `oneCorrect` nodes agree on, byte for byte. Interrupting it stops the client
 * waiting; the nodes still finish the call, unless its method says `on_cancel = ABANDON`.
 */
export interface MultipartyCall<I extends Message, O extends Message> extends Streams<I, O, O> {
  <A = O>(
    request: Init<I>,
    policy?: Policy<O, A>,
    options?: HedgedCallOptions
  ): Effect.Effect<A, CallError>
}
/**
 * Calls all nodes, each of which replies on its own. Succeeds with the policy's answer; default:
 * the replies of a quorum, in member order.
 */
export interface QuorumCall<I extends Message, O extends Message>
  extends Streams<I, O, ReadonlyArray<Vote<O>>> {
  <A = ReadonlyArray<Vote<O>>>(
    request: Init<I>,
    policy?: Policy<O, A>,
    options?: HedgedCallOptions
  ): Effect.Effect<A, CallError>
  /** Sends each node a request of its own; `undefined`: that node is not called. */
  readonly perNode: <A = ReadonlyArray<Vote<O>>>(
    request: (node: NodeId) => Init<I> | undefined,
    policy?: Policy<O, A>,
    options?: HedgedCallOptions
  ) => Effect.Effect<A, CallError>
}
/** Calls one node and succeeds with its reply. */
export interface RpcCall<I extends Message, O extends Message> {
  (
    node: NodeId,
    request: Init<I>,
    options?: Pick<CallOptions, "timeoutMs" | "metadata">
  ): Effect.Effect<O, CallError>
}
/**
 * The options of a call that returns a stream. `timeoutMs`: how long a node may be out of reach
 * before its part fails; a stream itself may last for ever.
 */
type StreamOptions = CallOptions
/**
 * Calls one node, and emits the items of its stream: in order, none lost and none twice. A slow
 * reader slows the node down. Ending or interrupting the Stream ends that of the node.
 */
export interface RpcStream<I extends Message, O extends Message> {
  (
    node: NodeId,
    request: Init<I>,
    options?: Pick<StreamOptions, "timeoutMs" | "metadata">
  ): Stream.Stream<O, CallError>
}
/**
 * Calls all nodes, and emits the items of their streams: those of each node in order, none lost and
 * none twice. Where a node fails, the others go on; once all have ended, the Stream fails with the
 * outcome at every node. A slow reader slows the nodes down.
 */
export interface QuorumStream<I extends Message, O extends Message> {
  (request: Init<I>, options?: StreamOptions): Stream.Stream<Vote<O>, CallError>
}
/**
 * Sends a message to one node, without a reply. Succeeds once the link has taken it, and waits up
 * to 5 s for a link that is down. Best effort: not retried.
 */
export interface Unicast<I extends Message> {
  (node: NodeId, message: Init<I>): Effect.Effect<void, CallError>
}
/**
 * Sends a message to the nodes, without replies. Succeeds once all links have taken it, and waits
 * up to 5 s for links that are down. Best effort: not retried.
 */
export interface Multicast<I extends Message> {
  (message: Init<I>, options?: Pick<CallOptions, "to" | "metadata">): Effect.Effect<void, CallError>
}

/** A mocked node's reply to a request; `undefined`: no reply. */
export type MockReply<I extends Message, O extends Message> = (
  request: I,
  node: NodeId
) => Init<O> | HandlerError | undefined
/** A mocked node's stream. */
export type MockStream<I extends Message, O extends Message> = (
  request: I,
  node: NodeId
) => Stream.Stream<Init<O>, HandlerError>
type MockMethod<Method> =
  Method extends Multiparty<infer I extends Message, infer O extends Message, any>
    ? MockReply<I, O>
    : Method extends Unary<infer I extends Message, infer O extends Message>
      ? MockReply<I, O>
      : Method extends Streaming<infer I extends Message, infer O extends Message>
        ? MockStream<I, O>
        : Method extends OneWay<infer I>
          ? (message: I, node: NodeId) => void
          : never
/**
 * One function per call of a service, run for each node in turn. A call without a function fails
 * with `unimplemented`.
 */
export type Mock<M> = {
  readonly [K in Exclude<keyof M, KeyOf<M, "phase">>]?: MockMethod<M[K]>
}
export interface MockOptions {
  /** Number of nodes, with ids 1, 2, 3 …; default 4. */
  readonly nodes?: number
  /** Default: "byzantine". */
  readonly faults?: FaultModel
}
