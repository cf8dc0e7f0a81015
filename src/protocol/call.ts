/**
 * The function types of a generated client, with one type for each kind of call.
 *
 * The call signatures deliberately have no doc comments. An editor would show such a comment in
 * place of the comment that the user wrote for the method in the `.proto` file.
 */
import type { Message } from "@bufbuild/protobuf"
import type * as Duration from "effect/Duration"
import type * as Effect from "effect/Effect"
import type * as Stream from "effect/Stream"
import type { Metadata } from "../base/metadata.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { CallError } from "../client/effect/CallError.ts"
import type { Correctable } from "../quorum/correctable.ts"
import type { FaultModel } from "../quorum/FaultModel.ts"
import type { Policy, PolicyResult } from "../quorum/Policy.ts"
import type { Vote } from "../quorum/Vote.ts"
import type { HandlerError } from "./HandlerError.ts"
import type { Init, KeyOf, Multiparty, OneWay, Streaming, Unary } from "./method.ts"

/** Options for a single call. */
export interface CallOptions {
  /**
   * The time until the call fails with `deadline_exceeded`, such as `"2 seconds"` or a number of
   * milliseconds. It must be positive and at most one hour, or the call fails with
   * `invalid_argument`. The deadline is propagated to the nodes. A call that timed out may still
   * take effect. `Effect.timeout` can end a call sooner, but does not extend this timeout.
   *
   * @defaultValue `"5 seconds"`
   */
  readonly timeout?: Duration.Input
  /**
   * The nodes to call. Reuse the same array across calls, because the client caches its validation.
   * The `Configuration` module removes nodes from these arrays.
   *
   * @defaultValue all members
   */
  readonly to?: ReadonlyArray<NodeId>
  /** Key-value pairs for the handlers and server interceptors, up to 4 KiB in total. */
  readonly metadata?: Metadata
}

/**
 * Options for a quorum call or a multiparty call, which combine several replies into one result.
 *
 * @typeParam O the type of a reply
 * @typeParam A the type of the result
 * @typeParam Kind the kind of policy; see {@link PolicyResult}
 */
export interface QuorumCallOptions<O, A, Kind = unknown> extends CallOptions {
  /**
   * The client-side quorum function, which decides when enough nodes have replied and combines
   * their replies. The `Quorum` module has the common policies.
   *
   * @defaultValue the replies of a quorum for a `QUORUM` method, or the reply that a `oneCorrect`
   * quorum agrees on for a `MULTIPARTY` method
   */
  readonly policy?: Policy<O, A, Kind>
  /**
   * Enables hedged requests. The client first calls only as many nodes as the policy needs. It
   * calls the remaining nodes after this delay, or as soon as the first nodes can no longer satisfy
   * the policy. The 95th percentile of the call's latency is a good value. With an infinite delay,
   * only failures cause further requests. A negative delay fails the call with `invalid_argument`.
   *
   * A quorum call starts with the nodes that have the lowest latency. A multiparty call is hedged
   * only if its protocol sets `routeToLeader`, as Multi-Paxos does. It starts with the leader once
   * the client has found the leader, unless the delay is 0.
   *
   * @defaultValue with `routeToLeader`, 50 to 500 ms depending on recent latency; otherwise all
   * nodes are called immediately
   * @source Dean and Barroso, The Tail at Scale, CACM 2013
   */
  readonly hedge?: Duration.Input
}

/** The streaming variants of a call. `Answer` is the result type of its default policy. */
interface Streams<I extends Message, O extends Message, Answer> {
  /**
   * Makes the call and emits each node's reply as it arrives. The stream ends when every node has
   * replied or failed. It fails with `CallError` if every node fails, or at the deadline.
   */
  readonly replies: (request: Init<I>, options?: CallOptions) => Stream.Stream<Vote<O>, CallError>
  /**
   * Makes the call and emits preliminary results, followed by the policy's final result. Each
   * preliminary result is computed from the replies so far, and is backed by more nodes than the
   * previous result. The replies include *tentative* replies, which a node may later replace.
   */
  readonly correctable: <A = Answer, Kind = unknown>(
    request: Init<I>,
    options?: QuorumCallOptions<O, A, Kind>
  ) => Stream.Stream<Correctable<PolicyResult<O, A, Kind>>, CallError>
}
/**
 * The client function for a `MULTIPARTY` method. It sends the request to all nodes, which run the
 * protocol's phases among themselves before they reply.
 *
 * The `policy` option is the client-side quorum function that combines the replies. By default,
 * the call returns a reply once a `oneCorrect` quorum has sent identical bytes: one node in a
 * crash-tolerant group, or f + 1 nodes in a Byzantine group. The call fails with `CallError` if the
 * deadline passes or the policy can no longer be satisfied.
 *
 * Interrupting the Effect stops the client from waiting, and interrupts any Effect that the request
 * handler is still running. The nodes still complete the phases that have started, unless the
 * method sets `(quorate.v1.on_cancel) = ABANDON`.
 */
export interface MultipartyCall<I extends Message, O extends Message> extends Streams<I, O, O> {
  <A = O, Kind = unknown>(
    request: Init<I>,
    options?: QuorumCallOptions<O, A, Kind>
  ): Effect.Effect<PolicyResult<O, A, Kind>, CallError>
}
/**
 * The client function for a `QUORUM` method. It sends the request to all nodes, each of which
 * replies independently.
 *
 * The `policy` option is the client-side quorum function that combines the replies. By default,
 * the call returns the replies of a quorum, sorted by node ID. The call fails with `CallError` if
 * the deadline passes or the policy can no longer be satisfied.
 */
export interface QuorumCall<I extends Message, O extends Message>
  extends Streams<I, O, ReadonlyArray<Vote<O>>> {
  <A = ReadonlyArray<Vote<O>>, Kind = unknown>(
    request: Init<I>,
    options?: QuorumCallOptions<O, A, Kind>
  ): Effect.Effect<PolicyResult<O, A, Kind>, CallError>
  /**
   * Makes a quorum call with a different request for each node. Nodes for which `request` returns
   * `undefined` are not called.
   */
  readonly perNode: <A = ReadonlyArray<Vote<O>>, Kind = unknown>(
    request: (node: NodeId) => Init<I> | undefined,
    options?: QuorumCallOptions<O, A, Kind>
  ) => Effect.Effect<PolicyResult<O, A, Kind>, CallError>
}
/**
 * The client function for an `RPC` method. It calls a single node and returns that node's reply, or
 * fails with `CallError` on an error or a timeout.
 */
export interface RpcCall<I extends Message, O extends Message> {
  (
    node: NodeId,
    request: Init<I>,
    options?: Pick<CallOptions, "timeout" | "metadata">
  ): Effect.Effect<O, CallError>
}
/**
 * Options for a streaming call. Here `timeout` limits how long a node may be unreachable before
 * its stream fails. It does not limit the duration of the stream.
 */
type StreamOptions = CallOptions
/**
 * The client function for a server-streaming `RPC` method. Items arrive in order, without loss or
 * duplication, and a slow consumer applies backpressure to the node. Ending or interrupting the
 * stream also stops it on the node.
 *
 * The stream fails with `CallError` if the handler fails or the node is unreachable for
 * `options.timeout`, which does not limit the stream's duration.
 */
export interface RpcStream<I extends Message, O extends Message> {
  (
    node: NodeId,
    request: Init<I>,
    options?: Pick<StreamOptions, "timeout" | "metadata">
  ): Stream.Stream<O, CallError>
}
/**
 * The client function for a server-streaming `QUORUM` method, which merges the streams of all
 * nodes. Each node's items arrive in order, without loss or duplication, and a slow consumer
 * applies backpressure to the nodes.
 *
 * If a node fails, or is unreachable for `options.timeout`, the other nodes continue. Once they
 * have all ended, the stream fails with a `CallError` that lists each node's outcome.
 */
export interface QuorumStream<I extends Message, O extends Message> {
  (request: Init<I>, options?: StreamOptions): Stream.Stream<Vote<O>, CallError>
}
/**
 * The client function for a `UNICAST` method, which sends a one-way message to a single node. It
 * succeeds once the message is queued on the link, and fails with `CallError` if the link is still
 * down after 5 seconds. Delivery is best effort: the message is neither acknowledged nor retried.
 */
export interface Unicast<I extends Message> {
  (
    node: NodeId,
    message: Init<I>,
    options?: Pick<CallOptions, "metadata">
  ): Effect.Effect<void, CallError>
}
/**
 * The client function for a `MULTICAST` method, which sends a one-way message to all nodes. It
 * succeeds once the message is queued on every link, and fails with `CallError` if a link is still
 * down after 5 seconds. Delivery is best effort: the message is neither acknowledged nor retried.
 */
export interface Multicast<I extends Message> {
  (message: Init<I>, options?: Pick<CallOptions, "to" | "metadata">): Effect.Effect<void, CallError>
}

/**
 * Computes a mocked node's reply. Return a `HandlerError` to fail the call on that node, or
 * `undefined` to simulate a node that never replies.
 */
export type MockReply<I extends Message, O extends Message> = (
  request: I,
  node: NodeId
) => Init<O> | HandlerError | undefined
/** Returns the stream that a mocked node sends in response to a request. */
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
 * The mock implementations of a service's methods, as passed to the service's `mock` function. Each
 * function is called once per node, in order, until the policy has a result. A call to an omitted
 * method fails with `unimplemented`, or with `unavailable` if the method is streaming.
 */
export type Mock<M> = {
  readonly [K in Exclude<keyof M, KeyOf<M, "phase">>]?: MockMethod<M[K]>
}
/**
 * Describes the group that a mock client simulates.
 * @inline
 */
export interface MockOptions {
  /**
   * The number of nodes. Their IDs start at 1.
   *
   * @defaultValue the number of `weights`, or 4
   */
  readonly nodes?: number
  /**
   * The weights of nodes 1, 2 and so on, like `weight` in a group file.
   *
   * @defaultValue a weight of 1 for every node
   */
  readonly weights?: ReadonlyArray<number>
  /**
   * The fault model, which determines the quorum sizes.
   *
   * @defaultValue `"byzantine"`
   */
  readonly faults?: FaultModel
}
