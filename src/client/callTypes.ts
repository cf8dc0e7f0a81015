/** The types of the client's `CallTable`, which sends calls to nodes and collects their replies. */

import type { Code, ErrorCode, ExecutionStatus } from "../base/errorCode.ts"
import type { Limits } from "../base/limits.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { Clock } from "../base/ports.ts"
import type { Policy } from "../quorum/Policy.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { LaneKey } from "../wire/messages/laneKey.ts"
import type {
  CallKind,
  ClientMessage,
  MethodId,
  RelayedIdentity
} from "../wire/messages/message.ts"

export interface CallTableOptions {
  readonly system: QuorumSystem
  /** Whether the members have write-ahead logs, and so remember their sessions after a restart. */
  readonly durable: boolean
  readonly limits: Limits
  readonly ports: CallPorts
}

/** The clock, network and timer through which the call table performs its I/O. */
export interface CallPorts {
  readonly clock: Clock
  /** Returns a unique session key, derived from `openedMs`, the client, the group and a nonce. */
  readonly sessionKey: (openedMs: number) => LaneKey
  /**
   * Sends `message`. Returns false if the link is down. The table then sends the message again when
   * `CallTable.linkUp` reports a new link.
   */
  readonly send: (node: NodeId, message: ClientMessage) => boolean
  /** Returns a random integer from 0 to `below` - 1. */
  readonly random: (below: number) => number
  /**
   * Schedules a call to `CallTable.tick` at `atMs`. A single timer is sufficient, because each
   * `wake` supersedes the previous `wake`. Spurious ticks are harmless.
   */
  readonly wake: (atMs: number) => void
  readonly watch?: CallObserver | undefined
}

/** Observes when calls start and end. */
export interface CallObserver {
  /** @returns an opaque number, which is passed to `ended` as its `started` argument */
  readonly started: (id: number, spec: CallMethod) => number
  readonly ended: (id: number, spec: CallMethod, started: number, code: CallStatus) => void
}
export type CallStatus = ErrorCode | "ok" | "interrupted"
type CallMethod = Pick<CallSpec<unknown, unknown>, "method" | "name">

/** Describes a call whose replies have type `R` and whose result has type `A`. */
export interface CallSpec<R, A> {
  readonly method: MethodId
  /** The method's name for error messages, in the form `package.Service/Method`. */
  readonly name?: string
  /** Whether the client signs the requests. */
  readonly signed?: boolean
  /** Whether the call has no side effects, which makes it safe to retry in a later epoch. */
  readonly readOnly?: boolean | undefined
  /** Any kind except `"phase"`. The result of a one-way call is `undefined`. */
  readonly call: CallKind
  /** Returns the request for `node`, or `undefined` to skip that node. Retries reuse the result. */
  readonly body: (node: NodeId) => Uint8Array | undefined
  /** The members to call. Reuse the array across calls, because it serves as a cache key. */
  readonly targets: ReadonlyArray<NodeId>
  /** Decodes a reply. If it throws, the call fails on that node with `malformed`. */
  readonly decode: (body: Uint8Array) => R
  readonly policy: Policy<R, A>
  /** The timeout, relative to the call's start. It must be in (0, `CALL_TIMEOUT_MS_MAX`]. */
  readonly timeoutMs: number
  /**
   * Whether the caller set no deadline, so that `timeoutMs` is only a safeguard and is not sent to
   * the nodes. It must not be set if `call` is `"multiparty"`.
   */
  readonly omitsDeadline?: boolean | undefined
  /**
   * Whether nodes may delay their replies deliberately. A long poll never blocks ordinary calls and
   * is excluded from latency estimates. It must not be set if `call` is `"multiparty"`.
   */
  readonly isLongPoll?: boolean | undefined
  /**
   * The hedging delay. The call first goes to just enough nodes to satisfy the policy, and to the
   * remaining targets after this delay. If it is absent, all targets are called at once, unless a
   * multiparty call can be routed to the leader.
   */
  readonly hedgeMs?: number | undefined
  /** The trace context, which is sent with each attempt. Absent if the call is not traced. */
  readonly trace?: Uint8Array | undefined
  /** See {@link Request.metadata}. */
  readonly metadata?: Uint8Array | undefined
  /** See {@link Request.caller}. */
  readonly caller?: string | undefined
  /** See {@link Request.identity}. */
  readonly identity?: RelayedIdentity | undefined
  /** Lets a multiparty call share its request with other calls. */
  readonly bundling?: Bundling | undefined
  /** The number of calls in a bundle. The table reads its `body` again before it first sends it. */
  readonly operations?: number
  /** Receives each final reply before the policy does, at most once per node. */
  readonly onReply?: ((from: NodeId, reply: R, status?: Uint8Array) => void) | undefined
  /** Called when the call has failed on a node and will not be retried there. */
  readonly onNodeFailure?: ((node: NodeId, failure: Failure) => void) | undefined
  /** Called once, possibly before `start` returns, but never after `cancel`. Must not throw. */
  readonly done: (result: CallResult<A>) => void
}

/** Describes how a call combines with others. See bundler.ts. */
export interface Bundling {
  /** Only calls with equal keys may share a bundle. */
  readonly key: string
  /** The room that the call needs in the bundle's reply, in bytes. */
  readonly replyBytes: number
  /** Combines encoded requests. */
  readonly join: (requests: ReadonlyArray<Uint8Array>) => Uint8Array
  /** Divides the policy's result among `count` calls. It must not throw. */
  readonly split: (result: any, count: number) => ReadonlyArray<unknown>
}

export type CallResult<A> = { readonly ok: true; readonly value: A } | FailedCall

/** Why a call failed, in the terms of the wire protocol. */
export interface Failure {
  readonly code: ErrorCode
  /** Explains the code, for example with a handler's text or an error that the policy threw. */
  readonly detail?: string
  /** See {@link Reply.status}. */
  readonly status?: Uint8Array
}

export interface FailedCall extends Failure {
  readonly ok: false
  readonly needed: number
  readonly received: number
  /** The outcome on each target, in rank order. */
  readonly outcomes: ReadonlyArray<TargetOutcome>
}

/** A {@link MemberOutcome} in the terms of the wire protocol. */
export interface TargetOutcome
  extends Pick<MemberOutcome, "node" | "outcome" | "ran">,
    Partial<Failure> {}

/** The outcome of a call on one node, as listed in `CallError.outcomes`. */
export interface MemberOutcome {
  /** The node's ID. */
  readonly node: NodeId
  /**
   * The state of the call on this node:
   * - `"replied"`: the node replied.
   * - `"pending"`: the node had not responded when the call ended.
   * - `"failed"`: the call failed on this node with {@link code}.
   * - `"disagreed"`: the node replied, but its reply did not bring the policy closer to a result.
   */
  readonly outcome: "replied" | "pending" | "failed" | "disagreed"
  /** The Connect error code, if the node reported an error. */
  readonly code?: Code
  /** The precise reason for {@link code}. */
  readonly reason?: ErrorCode
  /** A human-readable explanation of the failure, or of what a pending call was waiting for. */
  readonly detail?: string
  /** Whether the node executed the call: `"yes"`, `"maybe"` or `"no"`. `"no"` is definitive. */
  readonly ran: ExecutionStatus
}

/** A client's view of one node's connectivity and latency. */
export interface PeerStatus {
  /** The node's ID. */
  readonly node: NodeId
  /** Whether the client is currently connected to the node. */
  readonly isUp: boolean
  /** The reason why the client is not connected. */
  readonly detail?: string
  /**
   * The average latency of the node's recent replies, in milliseconds, excluding multiparty calls.
   * Absent until the first such reply.
   */
  readonly latencyMs?: number
}

/** Starts calls in a call table. */
export interface CallPort {
  readonly system: QuorumSystem
  /** Returns each member's status, with connected members first and then by ascending latency. */
  readonly nodes: () => ReadonlyArray<PeerStatus>
  /** Whether calls time out in real time. A simulated port shares its caller's `Clock` instead. */
  readonly usesRealTime?: boolean
  readonly start: <R, A>(spec: CallSpec<R, A>) => EndCall
}

/** Cancels a call that is still pending. With a `code`, the call times out instead. */
export type EndCall = (code?: "deadline_exceeded") => void
