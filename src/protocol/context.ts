/**
 * The types of handler contexts. A context is a handler's only argument, and each kind of handler
 * receives its own context type. {@link BaseContext} lists them.
 */

import type { Metadata } from "../base/metadata.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { Quorum } from "../quorum/quorumPredicate.ts"
import type { VoteValue } from "../quorum/tally.ts"
import type { Vote } from "../quorum/Vote.ts"
import type { CallCursor } from "../server/engine/calls/fairQueue.ts"
import type { Directives } from "../server/engine/handlers/directives.ts"
import type {
  ApplyOptions,
  BatchItem,
  CallId,
  Directive,
  Target
} from "../server/engine/types/directive.ts"
import type {
  Certificate,
  ProofVerifier,
  SignedMessage,
  SignedRequest
} from "../wire/messages/signedMessage.ts"
import type { CallResponse } from "../wire/status.ts"
import type {
  ForwardKey,
  Input,
  InputInit,
  KeyOf,
  OutputInit,
  Received,
  ReplyKey
} from "./method.ts"
import type { OnlyVerified, Verified } from "./verified.ts"

/**
 * Identifies a client's call. The identity is the same on every node. To refer to the call in a
 * phase message, assign this object to a field of type `quorate.v1.CallId`.
 */
export declare abstract class CallIdentity implements CallId {
  /** The ID of the client's session (22 bytes). */
  get session(): Uint8Array
  /** The call's sequence number within its session, starting at 1. */
  readonly index: number
  /** The local name of the method that the client called, such as `"submit"`. */
  readonly method: string
  /** The identity as a single string, for use as a map key or an idempotency key. */
  get key(): string
}

/** Options for the `forward` directive. */
export interface ForwardOptions {
  /**
   * The recipients: `"all"` (including this node), `"others"`, a node ID or a list of node IDs.
   *
   * @defaultValue `"all"`
   */
  readonly to?: Target
}
/**
 * Options for the `reply` directive.
 * @inline
 */
export interface ReplyOptions {
  /**
   * The call to reply to.
   *
   * @defaultValue the call for which the handler is running
   */
  readonly call?: CallId | undefined
}
/** Options for the `reply` directive in a lane, where a handler has no call of its own. */
type LaneReplyOptions = {
  /** The call to reply to, usually taken from a `quorate.v1.CallId` field of the message. */
  readonly call: CallId
}

/**
 * The `forward` directive, which sends a phase message to the other nodes. It has one function for
 * each phase that method `K` may forward to, as declared by the `(quorate.v1.forwards)` option.
 *
 * `forward.PHASE(message, options)` only creates the directive, so the handler must return it. By
 * default the message goes to every member, including this node, and counts there as this node's
 * vote. In a durable group, the node persists the message before it sends it. Lost messages are
 * retransmitted.
 *
 * A node sends at most one value for each phase, instance and round, so a correct node never
 * equivocates. In a phase with `perNode: true`, that limit applies to each recipient separately.
 * Forwarding the same value again sends it only to new recipients. A conflicting value is dropped,
 * which logs a warning and fails a simulation unless the first value was sent before a restart.
 *
 * The node treats the following as if the handler had thrown, and executes none of its directives:
 * - The encoded message exceeds the phase's `max_bytes` option, or fails its `isValid` check.
 * - The index is below 1, or the round is outside the configured `rounds`.
 * - The index is above the lane's window. If the handler is serving a client's request, the node
 *   instead rejects the attempt with `resource_exhausted`, and the client retries.
 * - A recipient is not a member of the group.
 * - The handler returns two conflicting values for the same phase, instance and round.
 *
 * @example
 * ```ts
 * import { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"
 *
 * export const TwoPhases = ReliableBroadcast.protocol({
 *   // Send the client's message to all nodes in the Echo phase.
 *   broadcast: ({ message, forward }) => forward.echo(message),
 *   // Once a quorum has echoed the same message, start the Ready phase.
 *   echo: { agreed: ({ votes, forward }) => forward.ready(votes.value) },
 *   ready: { agreed: ({ votes, reply }) => reply({ text: votes.value.text }) }
 * })
 * ```
 */
export type Forward<M, K extends keyof M> = {
  readonly [P in ForwardKey<M, K>]: (
    message: InputInit<M, P> & OnlyVerified<Input<M, P>>,
    options?: ForwardOptions
  ) => Directive
}
/** The `reply` directive, which sends this node's response to a client's call. */
export interface ReplySender<Message> {
  /**
   * Sends this node's final reply and completes the call on this node. No further handler runs for
   * the call, but messages that are forwarded in the same step are still sent.
   */
  (message: Message, options?: ReplyOptions): Directive
  /**
   * Sends a tentative reply. The call stays pending, and the final reply replaces the tentative
   * reply. Only a policy with the `tentative` option can complete a call from tentative replies.
   * They are not persisted.
   */
  readonly tentative: (message: Message, options?: ReplyOptions) => Directive
}
/** The `reply` directive in a lane, where `options.call` must identify the call. */
type LaneReplySender<Message> = {
  /** Sends this node's final reply to `options.call`, and completes that call on this node. */
  (message: Message, options: LaneReplyOptions): Directive
  /** Sends a tentative reply to `options.call`. The call stays pending until the final reply. */
  readonly tentative: (message: Message, options: LaneReplyOptions) => Directive
}
type IsUnion<T, U = T> = T extends unknown ? ([U] extends [T] ? false : true) : never
/**
 * The type of `reply` in the handler of method `K`. It is a function, `reply(message)`, unless
 * several client methods share the phase. In that case it has one function per method, as in
 * `reply.put(message)`.
 */
export type Reply<M, K extends keyof M> =
  IsUnion<ReplyKey<M, K>> extends true
    ? { readonly [C in ReplyKey<M, K>]: ReplySender<OutputInit<M, C>> }
    : ReplySender<OutputInit<M, ReplyKey<M, K>>>
/**
 * The type of `reply` in a phase that belongs to a lane. It is like {@link Reply}, but requires the
 * `call` option.
 */
export type LaneReply<M, K extends keyof M> =
  IsUnion<ReplyKey<M, K>> extends true
    ? { readonly [C in ReplyKey<M, K>]: LaneReplySender<OutputInit<M, C>> }
    : LaneReplySender<OutputInit<M, ReplyKey<M, K>>>

/**
 * A type-level marker for a phase without `agreeOn`, whose votes are compared as whole messages.
 */
export interface WholeMessage {
  /** A brand that exists only at the type level. */
  readonly "~quorate/Whole": true
}
/**
 * The upper bound for the return type of `agreeOn`. For a phase without `agreeOn`, TypeScript
 * infers this whole union.
 */
export type Value = VoteValue | readonly [] | WholeMessage

/**
 * The votes that this node has received for one phase, instance and round. Each member has at most
 * one vote. Most properties describe the votes that match the *current vote*, which is the vote
 * that triggered the handler.
 *
 * The properties are getters, so a spread such as `{ ...votes }` does not copy them.
 *
 * @typeParam V the phase's message type
 * @typeParam P the return type of the phase's `agreeOn`
 */
export declare abstract class Votes<V, P> {
  /**
   * The value of the current vote: the result of `agreeOn`, or the whole message if the phase has
   * no `agreeOn`.
   */
  get value(): [WholeMessage] extends [P] ? V : P
  /**
   * The message of the current vote. Matching votes agree only on {@link value}, so any other field
   * is the unverified claim of a single member.
   */
  get message(): V
  /** The member that sent the current vote. */
  get author(): NodeId
  /** Whether this node has voted for {@link value}. */
  get includesSelf(): boolean
  /**
   * Returns true if this handler has been waiting for at least `ms` milliseconds. The time counts
   * from the first run in which the handler calls this function and returns `wait`, and the handler
   * runs again when the time is up. A restart resets the time.
   *
   * To wait for all votes, but for at most 200 ms after a quorum, return `wait` from a `heard`
   * handler while `votes.all.length < system.size && !votes.waited(200)`.
   */
  get waited(): (ms: number) => boolean
  /** The number of members that have voted for {@link value}. */
  get count(): number
  /**
   * Returns true if the members that have voted for {@link value} form the given quorum, such as
   * `system.quorum`.
   */
  readonly agreed: (quorum: Quorum) => boolean
  /** Returns the tally for any value, which may differ from that of the current vote. */
  get for(): (value: [WholeMessage] extends [P] ? V : P) => ValueVotes<V>
  /**
   * Returns the highest round r such that the members that have sent this phase's message in round
   * r or later form the given quorum. Returns 0 if there is no such round, or if the lane does not
   * use `rounds: "latest"`.
   */
  get highestRound(): (quorum: Quorum) => number
  /** The votes for {@link value}, sorted by node ID. */
  get matching(): ReadonlyArray<Vote<V>>
  /**
   * A quorum certificate: the votes for {@link value} with their signatures. Send it in a field of
   * type `quorate.v1.Certificate` to prove the votes to a node that has not received them.
   * Available only in signed phases. If the phase sets `scheme = THRESHOLD`, the certificate has
   * one 48-byte signature instead of the votes, whatever the size of the group.
   */
  get certificate(): Verified<Certificate>
  /**
   * A common coin: 32 pseudorandom bytes that are the same on every node, and that cannot be
   * predicted without the shares of a quorum. It differs for each instance, phase, round and
   * message. For one bit, use `votes.coin[0] & 1`. Available only in phases that set
   * `scheme = THRESHOLD`.
   */
  get coin(): Uint8Array
  /** All votes, whatever their value, sorted by node ID. */
  get all(): ReadonlyArray<Vote<V>>
}

/** The tally for one value, as returned by `votes.for(value)` and `seen(phase).for(value)`. */
export interface ValueVotes<V> {
  /** The votes for the value, each with its author and message, sorted by node ID. */
  readonly matching: ReadonlyArray<Vote<V>>
  /** The number of members that have voted for the value. */
  readonly count: number
  /** Returns true if the members that have voted for the value form the given quorum. */
  readonly agreed: (quorum: Quorum) => boolean
  /**
   * Returns true if the value can still reach the given quorum, counting every member whose vote
   * has not arrived as a vote for the value.
   */
  readonly canAgree: (quorum: Quorum) => boolean
  /**
   * The signed votes for the value, or `undefined` if there are no votes for it. See
   * {@link Votes.certificate}.
   */
  readonly certificate: Verified<Certificate> | undefined
}

/**
 * The clock that handlers read instead of `Date.now()`. Its readings differ between nodes, so a
 * replicated state machine must not depend on them.
 * @inline
 */
export interface HandlerClock {
  /**
   * This node's estimate of cluster time, a shared time that is derived from the members' clocks,
   * in milliseconds since the Unix epoch.
   */
  readonly nowMs: number
  /**
   * The time since this node started, in milliseconds. It is monotonic and depends only on the
   * local clock, which makes it suitable for leases.
   */
  readonly uptimeMs: number
}

/**
 * The properties that are common to the contexts of handlers, hooks and timers.
 *
 * A handler receives a context as its only argument. The context contains the handler's inputs,
 * such as `message`, `votes` and `state`, and functions that create directives, such as `forward`
 * and `reply`. A directive is plain data and has no effect until the handler returns it, alone or
 * in an array.
 *
 * | Handler | Context |
 * | --- | --- |
 * | `MULTIPARTY` method | {@link CallContext} |
 * | `RPC` or `QUORUM` method | {@link UnaryContext} or {@link StreamContext} |
 * | `UNICAST` or `MULTICAST` method | {@link OneWayContext} |
 * | `each` function of a phase | {@link MessageContext} |
 * | `agreed` or `heard` function of a phase | {@link VotesContext} |
 *
 * Phase handlers also receive {@link CallPhaseContext} or {@link LanePhaseContext}. A stateful
 * protocol adds `Service.HasState` and, depending on its declarations, the other `Has` interfaces.
 *
 * Phase handlers, hooks and timers must be synchronous and deterministic, and must not modify
 * messages or state. Use `clock` and `random` instead of `Date.now()` and `Math.random()`. To
 * perform I/O, a phase handler returns an Effect of directives, which the node runs at least once.
 */
export interface BaseContext extends Pick<Directives, "ignore" | "report"> {
  /**
   * Counts the signed messages in a `SignedMessage` or `Certificate` as votes, as if their authors
   * had sent them directly. Votes for an instance that is not currently accepting votes are
   * dropped.
   */
  readonly countVotes: (proof: Verified<SignedMessage | Certificate>) => Directive
  /**
   * Starts a client's call from a request that another member relayed, as if the client had sent it
   * to this node. In a Byzantine group, the method must be signed. If the protocol also has a state
   * machine, the call stays pending until it is answered, whatever its client tells this node.
   */
  readonly admit: (request: Verified<SignedRequest>) => Directive
  /** The node's signature verifier, to pass to `Proof.verify`. */
  readonly verifier: ProofVerifier
  /** The ID of this node. */
  readonly self: NodeId
  /** The group's members and quorums. */
  readonly system: QuorumSystem
  /** The cluster time and this node's uptime. */
  readonly clock: HandlerClock
  /**
   * Returns a pseudorandom number in [0, 1) that other nodes cannot predict.
   *
   * The result is repeatable until the node restarts. All handlers of one call or instance receive
   * the same number for the same `label`. Hooks and timers share another such set of numbers.
   *
   * @param label a non-negative integer. Pass a different label, such as the round, to draw a new
   * number.
   */
  readonly random: (label: number) => number
  /**
   * The maximum size of any encoded message, in bytes (1 MiB by default). A phase can use all of it
   * only if its `max_bytes` option allows that.
   */
  readonly bodyBytesMax: number
}
/**
 * A client's call as a node receives it: the call's identity, and what the node knows about the
 * caller. Handlers read it from `context.call`.
 */
export interface IncomingCall extends CallIdentity {
  /** The client has acknowledged every call in this session whose index is below this value. */
  readonly acknowledgedBelow: number
  /**
   * Identifies the client, normally by its public key in hexadecimal. A plaintext link does not
   * authenticate that key, so use {@link clientKey} for authorization instead.
   *
   * There are three special cases:
   * - The value is empty if the call did not arrive over a link, or was relayed by another member.
   * - If a handler made the call, the value is `"local"` on the handler's own node, and that node's
   *   key on other nodes.
   * - For an anonymous client, the value starts with `"anonymous clients"`.
   */
  readonly client: string
  /**
   * The client's authenticated public key, or an empty array if the client is not authenticated.
   */
  readonly clientKey: Uint8Array
  /**
   * Whether the client may perform administrative operations. It is true if the group file lists
   * the client's key under `operators`, or if the client is a member of a crash-tolerant group. It
   * is true on plaintext links, which cannot authenticate anyone, but not for a standard client at
   * this node. It is `undefined` if links are encrypted and the group file has no `operators`.
   */
  readonly isOperator: boolean | undefined
  /**
   * The caller that a member authenticated, if the call entered the group through `ConnectRoutes`
   * and links are encrypted. It is `undefined` for every other call, including the calls that a
   * handler makes. Unlike `metadata`, it cannot be set by a client.
   *
   * Phases do not receive the identity, because a node can run them without having received the
   * request. Copy the values that a phase needs into its message.
   */
  readonly identity: CallerIdentity | undefined
}
/**
 * A member's statement about the standard client on whose behalf the member makes a call.
 *
 * In a Byzantine group, a faulty member can state any `values`, and can state different values to
 * different nodes. It cannot make a statement in the name of another member.
 */
export interface CallerIdentity {
  /** The member whose mounted route accepted the call. The receiving node has verified this ID. */
  readonly by: NodeId
  /** The result of that member's `identify` function, or no values if it has no such function. */
  readonly values: Metadata
}

/**
 * The calls that this node has accepted but not yet replied to. A leader typically reads them in
 * `onTurnEnd` to form a batch. Calls that a handler refused are excluded.
 */
export interface PendingCalls<M> {
  /** The number of pending calls. */
  readonly count: number
  /** The total size of the pending calls' encoded requests, in bytes. */
  readonly bytes: number
  /** The number of pending calls that have been answered since the node started. */
  readonly endedCount: number
  /** The total size of those calls' encoded requests, in bytes. */
  readonly endedBytes: number
  /** The total time for which those calls were pending, in milliseconds. */
  readonly endedMs: number
  /** The operations that the state machine has executed since the start, bundled or not. */
  readonly executedOperations: number
  /** The call that has been pending longest, or `undefined` if no call is pending. */
  readonly oldest: PendingCall<M> | undefined
  /**
   * Returns the pending calls in the order in which a leader should serve them. Each client gets an
   * equal share of the bytes, so a small call overtakes other clients' large calls. A client's own
   * calls stay in their order of arrival, unless a member relays one of them. The oldest call comes
   * first once it has been overtaken.
   *
   * @param cursor 0 for all pending calls, or the `cursor` of the last call that this node has
   * taken
   * @throws TypeError if `cursor` is neither
   * @source Demers, Keshav and Shenker, Analysis and simulation of a fair queueing algorithm, 1989
   */
  readonly after: (cursor: CallCursor) => Iterable<PendingCall<M>>
  /** Returns the call with this `number`, or `undefined` if it is no longer pending. */
  readonly get: (number: number) => PendingCall<M> | undefined
  /**
   * Returns true if this node has received or admitted the call, even if it has since replied. In
   * an open group, a Byzantine member can generate client keys and propose validly signed calls. To
   * subject those to the limits on sessions, `admit` them and vote only once they have been seen.
   * A request is also unseen if its client has sent a smaller or invalid `body` under its ID.
   */
  readonly hasSeen: (call: Pick<CallId, "session" | "index"> & { body?: Uint8Array }) => boolean
}
/** A multiparty call that this node has accepted but not yet replied to. */
export interface PendingCall<M> {
  /**
   * The call's position in order of arrival, starting at 1. Numbering starts over when the node
   * restarts, so a persisted number would then refer to a different call. Store it in volatile
   * state with `update`, and never with `persist`.
   */
  readonly number: number
  /**
   * Makes `calls.after` skip this call, the calls that it returned before this one, and those that
   * it skipped. The cursor of `calls.oldest` skips only that call. Like `number`, it belongs in
   * volatile state.
   */
  readonly cursor: CallCursor
  /** The size of the encoded request, in bytes. */
  readonly bytes: number
  /** The number of writes in a bundle of a replicated service. For any other request, it is 1. */
  readonly operations: number
  /** The call's identity and caller. */
  readonly call: IncomingCall
  /** The client's request. */
  readonly message: Received<M, KeyOf<M, "multiparty">>
  /** The request with the client's signature. Available only for signed methods. */
  readonly proof: Verified<SignedRequest>
}

interface EntryContext extends BaseContext, Pick<Directives, "refuse" | "fail" | "wait"> {
  /** The call's identity and caller. */
  readonly call: IncomingCall
  /** The key-value pairs that the client attached to the call. */
  readonly metadata: Metadata
}

/**
 * The context of a `MULTIPARTY` method's handler, which typically forwards the request to the first
 * phase. The handler runs once per call, even if the client retransmits it, unless the handler
 * returns `refuse`.
 */
export interface CallContext<M, K extends keyof M> extends EntryContext {
  /** The client's request. */
  readonly message: Received<M, K>
  /**
   * The request with the client's signature, which other nodes can verify. Send it in a field of
   * type `quorate.v1.SignedRequest`. Available only for signed methods.
   */
  readonly proof: Verified<SignedRequest>
  /**
   * Sends a phase message, by default to all members: `forward.PHASE(message, { to })`. The handler
   * must return the directive. See {@link Forward}.
   */
  readonly forward: Forward<M, K>
  /** Sends this node's final reply and completes the call on this node. */
  readonly reply: Reply<M, K>
}
/** A call to an `RPC` or `QUORUM` method, which also has a deadline. */
export interface IncomingUnaryCall extends IncomingCall {
  /**
   * The time that remained until the client's deadline when the handler started, in milliseconds.
   * It is `undefined` if the client set no deadline, as is always the case for a Quorate client's
   * stream.
   */
  readonly timeoutMs: number | undefined
}
/** The context of an `RPC` or `QUORUM` method's handler, which replies without running phases. */
export interface UnaryContext<M, K extends keyof M> extends EntryContext {
  /** The call's identity, caller and deadline. */
  readonly call: IncomingUnaryCall
  /** The client's request. */
  readonly message: Received<M, K>
  /** Sets response headers and trailers, which are sent whether the call succeeds or fails. */
  readonly response: CallResponse
  /** Sends this node's reply. */
  readonly reply: (message: OutputInit<M, ReplyKey<M, K>>, options?: ReplyOptions) => Directive
}
/**
 * The context of a server-streaming `RPC` or `QUORUM` method's handler. The handler returns a
 * `Stream` instead of directives.
 */
export interface StreamContext<M, K extends keyof M>
  extends Pick<EntryContext, "self" | "system" | "clock" | "metadata"> {
  /** The call's identity, caller and deadline. */
  readonly call: IncomingUnaryCall
  /**
   * Sets response headers and trailers. The headers are sent as soon as the handler returns its
   * Stream. If it has set none by then, they are sent with the first item.
   */
  readonly response: CallResponse
  /** The client's request. */
  readonly message: Received<M, K>
}
/** The context of a `UNICAST` or `MULTICAST` method's handler, which cannot reply. */
export interface OneWayContext<M, K extends keyof M> extends BaseContext {
  /** The client's message. */
  readonly message: Received<M, K>
  /** The caller. A one-way message has no session or index. */
  readonly call: Pick<IncomingCall, "client" | "identity">
  /** The key-value pairs that the client attached to the message. */
  readonly metadata: Metadata
}

/**
 * The context of a quorum function: an `agreed` or `heard` handler, which runs once enough members
 * have voted.
 *
 * @typeParam P the return type of the phase's `agreeOn`
 */
export interface VotesContext<M, K extends keyof M, P> extends BaseContext {
  /**
   * Suspends the handler. The node runs it again when something that it read has changed: a state
   * field, a lane, the pending calls or the votes. To limit the wait, read
   * {@link Votes.waited}.
   *
   * To ask for what is missing, return `[forward.PHASE(question), wait]`. Only `forward` and
   * `start` may accompany `wait`. To do nothing and not run again, return `[]`.
   */
  readonly wait: Directive
  /** The votes that this node has received for this phase, instance and round. */
  readonly votes: Votes<Received<M, K>, P>
  /**
   * Returns the messages that this node has received in any phase of the same instance, that is,
   * for the same call or for the same lane and index.
   *
   * @param phase the phase's local name, such as `"propose"`
   * @param round the round to inspect; defaults to the round of the current vote
   */
  readonly seen: <Phase extends KeyOf<M, "phase">>(
    phase: Phase,
    round?: number
  ) => SeenMessages<Received<M, Phase>>
  /**
   * Sends a phase message, by default to all members: `forward.PHASE(message, { to })`. The handler
   * must return the directive. See {@link Forward}.
   */
  readonly forward: Forward<M, K>
}
/** The context of a phase's `each` handler, which runs once for every message. */
export interface MessageContext<M, K extends keyof M, P> extends VotesContext<M, K, P> {
  /** The phase message that triggered the handler. */
  readonly message: Received<M, K>
  /** The member that sent the message. */
  readonly author: NodeId
  /**
   * The message with its author's signature, which other nodes can verify. Send it in a field of
   * type `quorate.v1.SignedMessage`. Available only in signed phases.
   */
  readonly proof: Verified<SignedMessage>
}
/** The messages received for one phase and round of an instance, as returned by `seen(phase)`. */
export interface SeenMessages<V> {
  /**
   * One member's message, or `undefined` if no member has sent one. It is intended for phases with
   * a single author, such as a leader's proposal.
   */
  readonly message: V | undefined
  /**
   * All votes, whatever their value, each with its author and message, sorted by node ID. Votes are
   * not durable: a restarted node receives the other members' votes again, so the list can be
   * shorter for a while. A handler that needs more votes returns `wait`.
   */
  readonly all: ReadonlyArray<Vote<V>>
  /** Returns true if the members that have sent any message form the given quorum. */
  readonly heard: (quorum: Quorum) => boolean
  /**
   * Returns the tally for a value: a result of the phase's `agreeOn`, or a whole message if the
   * phase has no `agreeOn`.
   */
  readonly for: (value: V | VoteValue) => ValueVotes<V>
}
/**
 * The identity of the call that a phase belongs to. It omits `method` if several client methods
 * share the phase. A node can receive its peers' votes before the client's request, and in that
 * case it cannot tell which of those methods the client called.
 */
export type PhaseCall<M, K extends keyof M> =
  IsUnion<ReplyKey<M, K>> extends true ? Omit<CallIdentity, "method"> : CallIdentity
/**
 * The additional context of a phase handler in a protocol without lanes, where each call is its own
 * protocol instance.
 */
export interface CallPhaseContext<M, K extends keyof M> extends Pick<Directives, "fail"> {
  /** The round of the current vote, starting at 0. */
  readonly round: number
  /** The call that this instance belongs to. */
  readonly call: PhaseCall<M, K>
  /**
   * Sends this node's final reply and ends the instance on this node. If several client methods
   * share the phase, use `reply.METHOD(message)`.
   */
  readonly reply: Reply<M, K>
}
/** The additional context of a phase handler in a protocol with lanes. */
export interface LanePhaseContext<M, K extends keyof M, Command, Checkpoint = true>
  extends Pick<Directives, "reject"> {
  /** The index of this instance in its lane, starting at 1. */
  readonly index: number
  /** The round (view or ballot) of the current vote, starting at 0. */
  readonly round: number
  /** Sends this node's final reply to the call that `options.call` identifies. */
  readonly reply: LaneReply<M, K>
  /**
   * Decides this index, or `options.index`, which is required if the phase is not in the state
   * machine's lane. The state machine executes decided commands in index order, and each result
   * becomes the reply to the command's call. A durable node executes a command only after the
   * records that led to the decision are persisted.
   *
   * Deciding the same index again with a different command is a safety violation and halts the
   * node.
   *
   * @param command a command, or a batch of `{ command, call }` items. An empty batch is a no-op
   * that fills a gap in the log. Do not modify a batch after passing it.
   * @param options the index, the call to reply to, and whether to execute tentatively or take a
   * checkpoint
   */
  readonly apply: (
    command: Command | ReadonlyArray<BatchItem<Command>>,
    options?: ApplyOptions<Checkpoint>
  ) => Directive
}
/**
 * The additional context of request handlers, hooks and timers in a protocol that declares a
 * `stateMachine`. They have no index of their own, so their `apply` requires one.
 */
export interface HasApplyDirective<Command, Checkpoint = true> {
  /**
   * Decides `options.index` in the state machine's lane. A step may decide several indexes, such as
   * a block and its ancestors: `chain.map((block) => apply(block.batch, { index: block.height }))`.
   *
   * The step is invalid if the index is above `lanes.NAME.last`, or if the step decides it twice.
   * Repeating an earlier step's decision has no effect, and contradicting it halts the node.
   *
   * @param command a command, or a batch of `{ command, call }` items. An empty batch is a no-op.
   * @param options the index, the call to reply to, and whether to execute tentatively or take a
   * checkpoint
   */
  readonly apply: (
    command: Command | ReadonlyArray<BatchItem<Command>>,
    options: ApplyOptions<Checkpoint> & { readonly index: number }
  ) => Directive
}
