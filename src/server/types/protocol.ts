/**
 * A protocol in the form that the engine runs. `Service.protocol(...)` builds it from a service
 * descriptor and the author's handlers. The engine receives its codecs as arguments, so it does not
 * depend on protobuf.
 */

import type { NodeId } from "../../base/NodeId.ts"
import type { QuorumSystem } from "../../quorum/QuorumSystem.ts"
import type { VoteValue } from "../../quorum/tally.ts"
import type { CallKind } from "../../wire/messages/message.ts"
import type { Proof, SignedMessage } from "../../wire/messages/signedMessage.ts"
import type { StateDigest } from "../stateDigests.ts"
import type { CallView } from "./batch.ts"
import type { CallId, Step } from "./directive.ts"
import type { SnapshotMetadata } from "./snapshot.ts"

/** Turns a message into bytes and back. `decode` throws on bytes that are no such message. */
export interface Codec {
  readonly decode: (bytes: Uint8Array) => object
  /** Takes a message, or its fields. */
  readonly encode: (message: object) => Uint8Array
}

export type HandlerFunction = (context: any) => unknown
/** One function, or several that act each on its own. Synchronous and pure. */
export type Rules<Run = HandlerFunction> = Run | ReadonlyArray<Run>
/** By the name of a quorum: those of `system`, and those that `system.named` takes. */
export type RulesByQuorum<Run = HandlerFunction> =
  | Rules<Run>
  | ({
      readonly quorum?: Rules<Run>
      readonly oneCorrect?: Rules<Run>
      readonly blocking?: Rules<Run>
      readonly all?: Rules<Run>
    } & { readonly [named: string]: Rules<Run> })
/** What a phase does, and upon what. `Part`: the result of `agreeOn`. */
export interface PhaseSpec<
  Message = any,
  Part = VoteValue,
  L extends string = string,
  UponMessage = HandlerFunction,
  UponVotes = HandlerFunction
> {
  /** A lane that the protocol declares; in a protocol without lanes, phases belong to calls. */
  readonly lane?: L
  /** The lane's instance that the message is about: 1, 2, 3 … */
  readonly index?: (message: Message) => number
  /** The message's view or ballot, from 0; default: 0. */
  readonly round?: (message: Message) => number
  /**
   * Where phases belong to calls: how many rounds a node keeps of this phase, at most 128. It sends
   * one message in each. Default: 1. A lane declares its own number.
   */
  readonly rounds?: number
  /**
   * A crash may make the node forget the message. So it leaves while the log writes it, which saves
   * the time of a disk. Only for messages that a restarted node cannot contradict. An example: a
   * leader of Paxos proposes nothing more in a ballot of an earlier run.
   */
  readonly sendBeforeSync?: boolean
  /** A message for which it returns false, or throws, does not count. Pure. */
  readonly isValid?: (received: {
    readonly message: Message
    readonly author: NodeId
    readonly system: QuorumSystem
    /** The size of the message as it was sent. */
    readonly bytes: number
  }) => boolean
  /** The part of the message that members must agree on, compared by value; default: all of it. */
  readonly agreeOn?: (message: Message) => Part
  /** Acts once for each message, at most one per author, index and round. */
  readonly each?: Rules<UponMessage>
  /** Acts once for each value that such a quorum has sent. A function alone: `system.quorum`. */
  readonly agreed?: RulesByQuorum<UponVotes>
  /** Acts once in a round, when such a quorum has sent anything. */
  readonly heard?: RulesByQuorum<UponVotes>
  /**
   * The messages of the same lane and index that this one names, by `Proof.digestOf`. `each` runs
   * once the protocol's `lookup` finds all of them; the node fetches those that are missing. Needs
   * a lane with rounds that are kept.
   */
  readonly parents?: (message: Message) => ReadonlyArray<Uint8Array>
}
/** A function alone is `each`. */
export type AnyHandler = HandlerFunction | PhaseSpec

export interface MethodSpec {
  /** Local name, e.g. "preAccept". */
  readonly name: string
  /** "package.Service/Method" */
  readonly fullName: string
  readonly call: CallKind
  readonly input: Codec
  readonly output: Codec
  /** Local names of the phases this method may forward to. */
  readonly forwards: ReadonlyArray<string>
  /** Local names of the calls this phase can answer. */
  readonly replies: ReadonlyArray<string>
  readonly handler: AnyHandler
  /** MULTIPARTY: a cancel or the deadline ends the call's instance on this node. */
  readonly abandon?: boolean
  /** PHASE: authors sign the messages. MULTIPARTY: clients sign the requests. */
  readonly signed?: boolean
  /** The method changes nothing, so a client may make the call again in another epoch. */
  readonly readOnly?: boolean
  /** The method returns a stream, and may answer late on purpose. */
  readonly isLongPoll?: boolean
  /** Finds the proofs in a decoded input, which are verified first. Absent: it can hold none. */
  readonly proofs?: (message: object) => ReadonlyArray<Proof>
}

/** See {@link PhaseSpec.sendBeforeSync}. */
export const sendsBeforeSync = ({ handler }: Pick<MethodSpec, "handler">): boolean =>
  typeof handler === "object" && handler.sendBeforeSync === true

/** The message in bytes that came from outside. `undefined`: the bytes are no such message. */
export const tryDecode = (codec: Codec, body: Uint8Array): object | undefined => {
  try {
    return codec.decode(body)
  } catch {
    return undefined
  }
}

export interface LaneSpec {
  /** Instances open at once; at most `laneWindowMax`. */
  readonly window?: number
  /**
   * Rounds 0 … rounds-1 are kept, higher ones refused. Default 1. `"latest"`: any round, and in
   * each phase only the message of an author's highest round counts. Without
   * `manualWatermark: true` the instances of such a lane never finish: there are `window` of them,
   * by default one.
   */
  readonly rounds?: number | "latest"
  /**
   * Only the directive `setLowWatermark` finishes instances: other nodes may still need this node's
   * votes where it has decided. The mark must move at least every half window.
   */
  readonly manualWatermark?: boolean
}

/** Handlers of the node's own events. Synchronous. */
export interface Hooks<Context = any, Result = unknown> {
  /** Runs when the node has read its log and starts; arms the first timers. */
  readonly onStart?: (context: Context) => Result
  /**
   * Runs when this node is stuck in `lane` while others are ahead and may have deleted the messages
   * it lacks. `lowWatermark`: the others' first unfinished index, or lower. Usually answered by
   * a state transfer: `fetch`.
   */
  readonly onLagging?: (
    context: Context & { readonly lane: string; readonly lowWatermark: number }
  ) => Result
  /** Runs when the application's state after `index` of `lane` has been installed. */
  readonly onSnapshotInstalled?: (
    context: Context & { readonly lane: string; readonly index: number }
  ) => Result
  /** Runs when the node has taken and offered the snapshot that `apply` asked for. */
  readonly onSnapshotTaken?: (context: Context & SnapshotMetadata) => Result
  /**
   * Runs with the digest of the application's state after `index`. A node computes these digests
   * only if the hook is present, at indexes that all replicas with the same state choose alike.
   */
  readonly onStateDigest?: (context: Context & StateDigest) => Result
  /** Runs after the handlers of one turn of the event loop: the place to form batches. */
  readonly onTurnEnd?: (context: Context) => Result
}

export type HookName = keyof Hooks
export const HOOKS: ReadonlyArray<HookName> = [
  "onStart",
  "onLagging",
  "onSnapshotInstalled",
  "onSnapshotTaken",
  "onStateDigest",
  "onTurnEnd"
]

/**
 * What a protocol declares beside its handlers, the same for its author and for the engine. `Type`:
 * of records; `View`: the state for readers; `L`, `T`: the names of lanes and timers.
 */
export interface Declarations<
  Type = Codec,
  State = unknown,
  View = any,
  Context = any,
  Result = unknown,
  L extends string = string,
  T extends string = string,
  Volatile = object
> extends Hooks<Context, Result> {
  /** Returns the initial durable state, as plain data. Only `evolve` changes it. */
  readonly state?: (node: { readonly self: NodeId; readonly system: QuorumSystem }) => State
  /**
   * Returns the initial volatile state. `update.FIELD(value)` replaces a field without
   * logging it, and a restart resets every field. Handlers read these fields from `state`, but
   * `evolve` cannot access them. With this option, `state` must list all of its fields, even those
   * that start as `undefined`, and no field may appear in both.
   */
  readonly volatile?: (node: { readonly self: NodeId; readonly system: QuorumSystem }) => Volatile
  /** The message type of the records that `persist` takes. */
  readonly record?: Type
  /**
   * Numbered sequences of instances that outlive calls: the slots of a log, the views of a primary.
   * A name has 1 to 20 letters.
   */
  readonly lanes?: { readonly [Name in L]: LaneSpec }
  /**
   * Finds a signed message that the state holds, by its name (`Proof.digestOf`), for phases with
   * `parents`. The node also sends it to members that ask for it. Pure. A message must be in the
   * state once its handler has run.
   */
  readonly lookup?: (wanted: {
    readonly state: View
    readonly lane: NoInfer<L>
    readonly index: number
    /** 32 bytes. */
    readonly name: Uint8Array
  }) => SignedMessage | undefined
  /**
   * Handlers of timers that fire. `setTimer` starts a timer; a restart forgets it. Each handler
   * also gets what `setTimer` was given, and names its type: `(context, at: Place) => …`.
   */
  readonly timers?: { readonly [Name in T]: (context: Context, argument: any) => Result }
  /**
   * Tells an operator which member leads, as far as this node knows. 0: none, so that nothing is
   * decided now. Metrics and logs have it. It changes nothing.
   */
  readonly leader?: (node: {
    readonly self: NodeId
    readonly system: QuorumSystem
    readonly state: View
  }) => NodeId | 0
  /**
   * Returns each learner's applied index, for the metric `quorate_learner_applied_index`: the
   * highest index that a quorum of the learner has applied, as far as this node knows.
   */
  readonly learnerIndexes?: (node: { readonly state: View }) => {
    readonly [learner: string]: number
  }
  /**
   * Names of quorums that must share a member, in a Byzantine group a correct one: names for
   * `system.named`, two or more at once. A group whose file breaks this rule does not start.
   */
  readonly intersecting?: ReadonlyArray<readonly [string, string, ...ReadonlyArray<string>]>
  /**
   * Rejects groups in which the protocol cannot run: returns the problem and its fix, or
   * `undefined` to accept the group. Quorate calls it before it starts a node or a simulation,
   * and before it accepts a membership change. It must be pure, so that all nodes decide alike.
   */
  readonly checkGroup?: (system: QuorumSystem) => GroupProblem | undefined
}

/** Why a protocol rejects a group. Errors show both parts in one line. */
export interface GroupProblem {
  readonly reason: string
  readonly hint: string
}

export interface StatefulSpec extends Declarations {
  /** Present where a record is one of several cases. */
  readonly records?: RecordCases
  readonly evolve?: (state: any, record: any) => void
  /** Their context has the `argument`. */
  readonly timers?: { readonly [name: string]: HandlerFunction }
  readonly stateMachine?: StateMachineSpec
  readonly deliver?: DeliverSpec
}

export type Gauges = { readonly [metric: string]: number }

/** The cases of the only `oneof` in a record. `persist` has a function for each. */
export interface RecordCases {
  /** The name of the `oneof`. */
  readonly oneof: string
  readonly names: ReadonlyArray<string>
  /** Cases without a function in `evolve`. Each replaces the field of the state with its name. */
  readonly replacing: ReadonlyArray<string>
}

/** The application's side of the directive `deliver`: messages in no particular order. */
export interface DeliverSpec<Type = Codec, Message = any, At = Delivery> {
  /** The message type that `deliver` takes. */
  readonly message: Type
  /**
   * Receives each message once its delivery is durable, and again after a restart: the receiver
   * recognises repeats by lane and index. A throw halts the node.
   */
  readonly to: (message: Message, delivery: At) => void
}
export interface Delivery<Call = CallView> {
  /** The node that delivers. */
  readonly self: NodeId
  /** The lane's name, or the call's session in hexadecimal digits. */
  readonly lane: string
  readonly index: number
  /** Absent in a protocol lane. `method` is empty where several calls share the phase. */
  readonly call: Call | undefined
}

/**
 * A replicated state machine: every node runs the decided commands in lane order. `Type`: of
 * commands; `View`: the state for readers.
 */
export interface StateMachineOptions<
  Type = Codec,
  State = any,
  View = any,
  Query = any,
  Reply = object,
  L extends string = string
> {
  /** The message type of commands. */
  readonly command: Type
  /** The lane whose decisions it runs; default: the first. */
  readonly lane?: L
  /** Makes the first state. */
  readonly initial: () => State
  /**
   * Answers a query from the state, without changing it: see the directive `read`. Where it returns
   * `undefined`, it runs again after a later index, once the node has time.
   */
  readonly read?: (state: View, query: Query) => Reply | undefined
  /**
   * Returns the data that the hook `onStateDigest` hashes, for a state whose representation can
   * differ between correct replicas.
   *
   * @defaultValue the whole state
   */
  readonly comparable?: (state: NoInfer<State>) => unknown
  /** Numbers for an operator, by the names of their metrics. It changes nothing. */
  readonly gauges?: ((state: View) => Gauges) | undefined
  /** Bytes of the state, of `stateBytesMax`. The node warns at 80 %, and its metrics have both. */
  readonly size?: (state: View) => number
  /**
   * True: the members of a group can change, and the next members go on with the state. For that
   * the protocol must order all calls that `calls` has, and a new member must `fetch` the state.
   */
  readonly reconfigurable?: boolean
  /**
   * True: a quorum has each command on its disks before a node runs it. So an answer leaves while
   * this node logs the decision. After a crash the others tell the node again what they decided.
   */
  readonly sendBeforeSync?: boolean
  /**
   * Allows the protocol to execute commands before they are decided. See the option of the same
   * name in `StateMachine`.
   *
   * @defaultValue false
   */
  readonly tentative?: boolean
  /** See `onRecovered` of `StateMachine`. */
  readonly onRecovered?: (state: NoInfer<State>, name: string) => void
}
export interface StateMachineSpec extends StateMachineOptions {
  /** The call that a command names in its field of type `quorate.v1.CallId`. */
  readonly getCall?: (command: any) => CallId | undefined
  /** Executes one command. See `apply` of `Service.StateMachine`. */
  readonly apply: (state: any, command: any, context: ApplyContext) => unknown
}
export interface ApplyContext<Call = CallView> {
  readonly lane: string
  readonly index: number
  /** The call that the command's result answers, if any. */
  readonly call: Call | undefined
  /** Bytes that the state may have, as the group file says. Refuse commands that need more. */
  readonly stateBytesMax: number
  /** Whether the command is executing before its decision, and may therefore be rolled back. */
  readonly tentative: boolean
}

export interface ProtocolSpec {
  /** "package.Service" */
  readonly name: string
  readonly methods: ReadonlyArray<MethodSpec>
  readonly stateful?: StatefulSpec
  /** No member calls it. So those that have it run together with others that lack it. */
  readonly isForClients?: boolean
}

/** The states of applications go from epoch to epoch. */
export const inheritsState = (protocols: ReadonlyArray<Pick<ProtocolSpec, "stateful">>): boolean =>
  protocols.some(({ stateful }) => stateful?.stateMachine?.reconfigurable === true)

/** Tells an Effect from a step: `Effect.isEffect`, which the engine does not import. */
export type IsEffect = (value: unknown) => boolean

/** The end of a handler's Effect. */
export type HandlerResult = Step

/** A property of Effects that run one after the other for each client. */
export const PER_CLIENT = Symbol("per client")

/** In place of a result: the Effect goes on, and the next one of its client may begin. */
export const RELEASED = Symbol("released")

/** What a host tells of an Effect: its result, why it failed, or that it has let others begin. */
export type EffectOutcome = HandlerResult | { readonly failure: string } | typeof RELEASED
