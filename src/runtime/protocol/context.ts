/** The contexts that handlers are given: one type per kind of handler. */
import type { Metadata } from "../../base/metadata.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Quorum, QuorumSystem } from "../../quorum/QuorumSystem.ts"
import type { VoteValue } from "../../quorum/tally.ts"
import type { Vote } from "../../quorum/Vote.ts"
import type { Directives } from "../../server/handlers/directives.ts"
import type {
  ApplyOptions,
  BatchItem,
  CallId,
  Directive,
  Target
} from "../../server/types/directive.ts"
import type {
  Certificate,
  SignedMessage,
  SignedRequest
} from "../../wire/messages/signedMessage.ts"
import type { ForwardKey, Input, InputInit, KeyOf, OutputInit, ReplyKey } from "./method.ts"

/**
 * Names a client's call, the same on every node. A message that is about a call carries it in a
 * field of type `quorate.v1.CallId`.
 */
export declare abstract class CallIdentity implements CallId {
  get session(): Uint8Array
  readonly index: number
  readonly method: string
  /** The name as one string, for use as the key of a map. */
  get key(): string
}

export interface ForwardOptions {
  /** The receivers; default: all members, this node included. */
  readonly to?: Target
}
export interface ReplyOptions {
  /** The call to answer; default: the call that this handler runs for. */
  readonly call?: CallId | undefined
}
/** A handler in a protocol lane runs for no call, so it names the call to answer. */
export interface LaneReplyOptions {
  readonly call: CallId
}

/**
 * Sends a phase message: one function per phase that method `K` may forward to. A node sends one
 * value per phase, lane index and round: to more receivers later, but never a different one.
 */
export type Forward<M, K extends keyof M> = {
  readonly [P in ForwardKey<M, K>]: (
    message: InputInit<M, P>,
    options?: ForwardOptions
  ) => Directive
}
/** Sends this node's final reply to a call. */
export interface ReplySender<Message> {
  (message: Message, options?: ReplyOptions): Directive
  /**
   * Sends a tentative reply: the call stays open, and the final reply replaces this one. Only
   * policies with the option `tentative` count it.
   */
  readonly tentative: (message: Message, options?: ReplyOptions) => Directive
}
/** Sends this node's final reply to the call that `options` names. */
export interface LaneReplySender<Message> {
  (message: Message, options: LaneReplyOptions): Directive
  readonly tentative: (message: Message, options: LaneReplyOptions) => Directive
}
type IsUnion<T, U = T> = T extends unknown ? ([U] extends [T] ? false : true) : never
/** Replies to the call; one function per call where several calls share the phase. */
export type Reply<M, K extends keyof M> =
  IsUnion<ReplyKey<M, K>> extends true
    ? { readonly [C in ReplyKey<M, K>]: ReplySender<OutputInit<M, C>> }
    : ReplySender<OutputInit<M, ReplyKey<M, K>>>
/** {@link Reply} in a protocol lane. */
export type LaneReply<M, K extends keyof M> =
  IsUnion<ReplyKey<M, K>> extends true
    ? { readonly [C in ReplyKey<M, K>]: LaneReplySender<OutputInit<M, C>> }
    : LaneReplySender<OutputInit<M, ReplyKey<M, K>>>

/** Marks a phase without `agreeOn`: its votes agree on the whole message. */
export interface WholeMessage {
  readonly "~quorate/Whole": true
}
/** The types that `agreeOn` may return. A phase without `agreeOn` is inferred as all of them. */
export type Value = VoteValue | readonly [] | WholeMessage

/**
 * The votes of one phase and round, seen from the newest. `P`: the result of `agreeOn`. They are
 * read where they are: a copy, such as `{ ...votes }`, has none of the accessors.
 */
export declare abstract class Votes<V, P> {
  /** The newest vote's value: the result of `agreeOn`, or the message where there is none. */
  get value(): [WholeMessage] extends [P] ? V : P
  /** The newest vote's message. Members agree on `value` only; the rest is its author's claim. */
  get message(): V
  get author(): NodeId
  /** True where this node itself voted for that value. */
  get includesSelf(): boolean
  /** Number of members that voted for that value. */
  get count(): number
  /** True where the members that voted for that value are such a quorum. */
  readonly agreed: (quorum: Quorum) => boolean
  /** The votes for another value than that of the newest vote. */
  get for(): (value: [WholeMessage] extends [P] ? V : P) => ValueVotes
  /**
   * The highest round that such a quorum has reached in this phase: each of its members has sent a
   * message in that round or in a higher one. 0: none. For lanes with `rounds: "latest"`.
   */
  get highestRound(): (quorum: Quorum) => number
  /** The votes for that value, in member order. */
  get matching(): ReadonlyArray<Vote<V>>
  /**
   * Those votes with their signatures, to send in a field of type `quorate.v1.Certificate`: it
   * convinces nodes that saw none of them. Signed phases only.
   */
  get certificate(): Certificate
  /** All votes, for any value, in member order. */
  get all(): ReadonlyArray<Vote<V>>
}

export interface ValueVotes {
  readonly count: number
  readonly agreed: (quorum: Quorum) => boolean
  /**
   * True where these members, with all that have not voted, are such a quorum: they may agree yet,
   * or have agreed unseen.
   */
  readonly canAgree: (quorum: Quorum) => boolean
  /** See {@link Votes.certificate}. `undefined`: nobody has sent this value. */
  readonly certificate: Certificate | undefined
}

/** Times in milliseconds. They differ from node to node, so an application must not use them. */
export interface HandlerClock {
  /** The time of the group, since 1970, as this node knows it. */
  readonly nowMs: number
  /** Since this node started, by its own clock alone. It never goes back. For leases. */
  readonly uptimeMs: number
}

export interface BaseContext
  extends Pick<Directives, "wait" | "ignore" | "report" | "countVotes" | "admit"> {
  readonly self: NodeId
  readonly system: QuorumSystem
  readonly clock: HandlerClock
  /**
   * A random number of this node, at least 0 and below 1. The same label gives the same number in
   * one call or index, and in all hooks and timers, until the node restarts. Nobody else can
   * foresee it.
   */
  readonly random: (label: number) => number
  /** Largest encoded message that a handler may send, in bytes. */
  readonly bodyBytesMax: number
}
/** A call at a node that its client called directly. */
export interface IncomingCall extends CallIdentity {
  /** The client has its answers to all calls of this session with a lower index. */
  readonly acknowledgedBelow: number
  /**
   * The client's key in hexadecimal; the client has proven it, unless links are plaintext. Empty
   * where the call came outside links, or another member showed it. Calls that handlers make have
   * "local" at their own node, and its key at others. For an anonymous client, the value begins
   * with "anonymous clients".
   */
  readonly client: string
  /** The public key that the client has proven. Empty: it has proven none. */
  readonly clientKey: Uint8Array
  /**
   * True: the client may operate the group, because the group file lists its key under `operators`,
   * or because it is a member. Everybody may where links are plaintext, because nobody can prove
   * who calls. `undefined`: on other links the group file has no `operators`.
   */
  readonly isOperator: boolean | undefined
}

/**
 * The calls that this node has accepted and not answered, in the order in which they came. A call
 * that a handler refused is none of them.
 */
export interface PendingCalls<M> {
  readonly count: number
  /** How many have been open since the node started, and are no more. */
  readonly endedCount: number
  readonly oldest: PendingCall<M> | undefined
  /** Those that came after the call with this number, oldest first; after 0: all. */
  readonly after: (number: number) => Iterable<PendingCall<M>>
  /**
   * True if this node has got the call from its client, and may have answered or refused it. A
   * faulty member may propose calls of clients that it invented: see `admit`.
   */
  readonly hasSeen: (call: Pick<CallId, "session" | "index">) => boolean
}
export interface PendingCall<M> {
  /** 1, 2, 3 … in the order of arrival. A restart begins anew: `update` it, never `persist` it. */
  readonly number: number
  readonly call: IncomingCall
  readonly message: Input<M, KeyOf<M, "multiparty">>
  /** The request with its client's signature. Signed methods only. */
  readonly proof: SignedRequest
}

interface EntryContext extends BaseContext, Pick<Directives, "refuse" | "fail"> {
  readonly call: IncomingCall
  /** Texts that the client has sent with the call. */
  readonly metadata: Metadata
}

/** The context of a MULTIPARTY method. */
export interface CallContext<M, K extends keyof M> extends EntryContext {
  readonly message: Input<M, K>
  /** The request with its client's signature, to show to other nodes. Signed methods only. */
  readonly proof: SignedRequest
  readonly forward: Forward<M, K>
  readonly reply: Reply<M, K>
}
/** The context of an RPC or QUORUM method. */
export interface UnaryContext<M, K extends keyof M> extends EntryContext {
  readonly message: Input<M, K>
  readonly reply: (
    message: OutputInit<M, ReplyKey<M, K>>,
    options?: ReplyOptions & { readonly metadata?: Metadata }
  ) => Directive
}
/** The context of an RPC or QUORUM method that returns a stream. */
export interface StreamContext<M, K extends keyof M>
  extends Pick<EntryContext, "self" | "system" | "clock" | "call" | "metadata"> {
  readonly message: Input<M, K>
}
/** The context of a UNICAST or MULTICAST method. */
export interface OneWayContext<M, K extends keyof M> extends BaseContext {
  readonly message: Input<M, K>
  readonly metadata: Metadata
}

/** The context of a phase that acts upon votes. `P`: the result of `agreeOn`. */
export interface VotesContext<M, K extends keyof M, P> extends BaseContext {
  /**
   * Not yet. The function runs again once something that it has read has changed: a field of the
   * state, a lane, the open calls, or votes. Time is none of them: arm a timer.
   */
  readonly wait: Directive
  readonly votes: Votes<Input<M, K>, P>
  /**
   * What the nodes have sent in any phase of the same call, or of the same lane and index.
   * @param round default: that of the votes
   */
  readonly seen: <Phase extends KeyOf<M, "phase">>(
    phase: Phase,
    round?: number
  ) => SeenMessages<Input<M, Phase>>
  readonly forward: Forward<M, K>
}
/** The context of a phase that acts upon each message. */
export interface MessageContext<M, K extends keyof M, P> extends VotesContext<M, K, P> {
  readonly message: Input<M, K>
  readonly author: NodeId
  /** The message with its author's signature, to show to other nodes. Signed phases only. */
  readonly proof: SignedMessage
}
export interface SeenMessages<V> {
  /** The message of the first member that has sent one: for phases with one author. */
  readonly message: V | undefined
  readonly heard: (quorum: Quorum) => boolean
  readonly for: (value: V | VoteValue) => ValueVotes
}
/**
 * The call that a phase belongs to. Without `method` where several calls share the phase: a node
 * that knows the call from other members only cannot tell which method it was.
 */
export type PhaseCall<M, K extends keyof M> =
  IsUnion<ReplyKey<M, K>> extends true ? Omit<CallIdentity, "method"> : CallIdentity
/** Additions to the context of a phase that belongs to a call. */
export interface CallPhaseContext<M, K extends keyof M> extends Pick<Directives, "fail"> {
  /** Of the message, from 0. */
  readonly round: number
  readonly call: PhaseCall<M, K>
  readonly reply: Reply<M, K>
}
/** Additions to the context of a phase that belongs to a protocol lane. */
export interface LanePhaseContext<M, K extends keyof M, Command>
  extends Pick<Directives, "reject"> {
  readonly index: number
  readonly round: number
  readonly reply: LaneReply<M, K>
  /**
   * Decides this index: the application runs `command` once, in lane order, and its result answers
   * `options.call`. A list is a batch: each result answers the `call` of its item. An empty list is
   * a no-op, which fills a gap. A second, different decision for an index halts the node. Do not
   * change a list after that.
   */
  readonly apply: (
    command: Command | ReadonlyArray<BatchItem<Command>>,
    options?: ApplyOptions
  ) => Directive
}
/** Additions to the context of a phase in a protocol with `deliver`. */
export interface HasDeliverDirective<Message> {
  /**
   * Delivers `message` to this node's application, in no particular order, and ends the instance:
   * the node sends nothing more in it, and a call without a reply gets an empty one. A lane either
   * delivers at all its indexes or applies at all of them.
   */
  readonly deliver: (message: Message) => Directive
}
/** The types that `apply` and `deliver` take. */
export interface StateMachineInputs<Command, Message> {
  readonly command: Command
  readonly message: Message
}
