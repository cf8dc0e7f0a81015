/**
 * A protocol in the form that the engine runs. `Service.protocol(...)` builds it from a service
 * descriptor and the author's handlers. The engine receives its codecs as arguments, so it does not
 * depend on protobuf.
 */

import type { NodeId } from "../../../base/NodeId.ts"
import { tryOrUndefined } from "../../../base/tryOrUndefined.ts"
import type { QuorumSystem } from "../../../quorum/QuorumSystem.ts"
import type { QuorumSize, Requirements } from "../../../quorum/requirements.ts"
import type { VoteValue } from "../../../quorum/tally.ts"
import { toLaneKey } from "../../../wire/messages/laneKey.ts"
import type { CallKind } from "../../../wire/messages/message.ts"
import { getMethodId, type MethodId } from "../../../wire/messages/message.ts"
import type { Proof, SignedMessage } from "../../../wire/messages/signedMessage.ts"
import type { StateDigest } from "../replication/stateDigests.ts"
import type { CallView } from "./batch.ts"
import type { CallId, Position, Step } from "./directive.ts"
import type { Recovery } from "./walRecord.ts"

/**
 * Thrown when a protocol definition is invalid in a way that types cannot detect, such as a lane
 * whose window is out of range. A node checks its protocols at startup, and `Replica.layer` reports
 * the problem as a `ReplicaError`.
 */
export class ProtocolDefinitionError extends Error {
  /** The name of the error class. */
  override readonly name = "ProtocolDefinitionError"
}

/** Encodes and decodes one message type. `decode` throws if the bytes are malformed. */
export interface Codec {
  readonly decode: (bytes: Uint8Array) => object
  /** Accepts a complete message or a plain object with its fields. */
  readonly encode: (message: object) => Uint8Array
  /**
   * Estimates how many bytes the decoded message needs beyond its encoded size, and throws if it is
   * malformed. Absent if that amount is small for every message.
   */
  readonly measure?: (bytes: Uint8Array) => number
}

/** Returns what a message counts against quotas, or `undefined` if it is malformed. */
export const tryMeasure = (codec: Codec, bytes: Uint8Array): number | undefined => {
  try {
    return bytes.length + (codec.measure?.(bytes) ?? 0)
  } catch {
    return undefined
  }
}

export type HandlerFunction = (context: any) => unknown
/** A handler, or an array of handlers that run and wait independently. Each must be pure. */
export type Rules<Run = HandlerFunction> = Run | ReadonlyArray<Run>
/**
 * Quorum functions, optionally keyed by the quorum that triggers them: `quorum`, `oneCorrect`,
 * `blocking`, `all` or a name from the protocol's `quorums`.
 */
export type RulesByQuorum<Run = HandlerFunction, N extends string = string> =
  | Rules<Run>
  | ({
      /** Runs once a majority has voted, or 2f + 1 of 3f + 1 members in a Byzantine group. */
      readonly quorum?: Rules<Run>
      /**
       * Runs once the voters must include a correct member: one vote, or f + 1 votes in a Byzantine
       * group.
       */
      readonly oneCorrect?: Rules<Run>
      /** Runs once the voters intersect every quorum. */
      readonly blocking?: Rules<Run>
      /** Runs once every member has voted. */
      readonly all?: Rules<Run>
      /** Not a quorum. It keeps a mistyped function or array from matching this object type. */
      readonly length?: never
    } & { readonly [Name in N]?: Rules<Run> })
/**
 * What is the same on every node of a group.
 * @inline
 */
export interface GroupView<Params = unknown> {
  /** The group's members and quorums. */
  readonly system: QuorumSystem
  /** The maximum size of any encoded message, in bytes. */
  readonly bodyBytesMax: number
  /** The protocol's `parameters`. */
  readonly parameters: Params
}

export const makeGroupView = (
  { stateful }: ProtocolSpec,
  system: QuorumSystem,
  bodyBytesMax: number
): GroupView => ({
  system,
  bodyBytesMax,
  parameters: stateful?.parameters?.({ system, bodyBytesMax })
})

/** A phase's handlers and options. `Part` is the return type of `agreeOn`. */
export interface PhaseSpec<
  Message = any,
  Part = VoteValue,
  L extends string = string,
  UponMessage = HandlerFunction,
  UponVotes = HandlerFunction,
  N extends string = string,
  Params = any
> {
  /**
   * The lane that this phase belongs to. Required if the protocol declares lanes. In a protocol
   * without lanes, each call is its own instance.
   */
  readonly lane?: L
  /**
   * Returns the index of the lane instance that a message belongs to, starting at 1. Required
   * together with `lane`.
   */
  readonly index?: (message: Message) => number
  /**
   * Returns the member in whose sequence a message belongs. Required in a `perMember` lane. Any
   * member may vote in any sequence, so restrict the author of a large message in `isValid`.
   */
  readonly owner?: (message: Message) => NodeId
  /**
   * Returns a message's round (its view or ballot), starting at 0. Votes are tallied separately for
   * each round.
   *
   * @defaultValue round 0 for every message
   */
  readonly round?: (message: Message) => number
  /**
   * The number of rounds that this phase may use within a call, from 1 to 128. A node sends at most
   * one message per round. For a phase in a lane, set `rounds` on the lane instead.
   *
   * @defaultValue 1
   */
  readonly rounds?: number
  /**
   * Sends this phase's messages before they are persisted, which takes one fsync off the critical
   * path. This is safe only if a restarted node can never send a conflicting message. For example,
   * a Paxos leader never reuses a ballot after a restart.
   *
   * @defaultValue false
   */
  readonly sendBeforeSync?: boolean
  /**
   * Lets a node send a different message to each recipient, such as an erasure-coded fragment or a
   * secret share: `forward.share(share, { to: node })`. The node then sends at most one value per
   * recipient, instance and round. The phase cannot be signed.
   *
   * @defaultValue false
   */
  readonly perNode?: boolean
  /**
   * Validates a message before it is counted. If the function returns false or throws, the node
   * drops the message and reports its author as faulty. It must therefore be a pure function of its
   * first argument. The second argument is for Quorate's own use.
   */
  readonly isValid?: (
    received: GroupView<Params> & {
      /** The decoded message. */
      readonly message: Message
      /** The member that sent the message. */
      readonly author: NodeId
    },
    at?: Position
  ) => boolean
  /**
   * Returns the part of a message that votes must agree on. Results are compared by value, and the
   * result is available as `votes.value`.
   *
   * @defaultValue the whole message, compared by its encoded bytes
   */
  readonly agreeOn?: (message: Message) => Part
  /**
   * Runs once for each message. A node counts at most one message per author, instance and round.
   * Pass an array for several handlers that run and wait independently.
   */
  readonly each?: Rules<UponMessage>
  /**
   * A quorum function that runs once for each value that a quorum has voted for in a round. A plain
   * function uses `system.quorum`. For other thresholds, pass an object that is keyed by quorum
   * name, such as `{ oneCorrect: amplify, quorum: decide }`. The names in the protocol's
   * `quorums` are also valid.
   */
  readonly agreed?: RulesByQuorum<UponVotes, N>
  /**
   * A quorum function that runs once per round when a quorum has voted, whether or not the votes
   * match. It accepts the same forms as `agreed`.
   */
  readonly heard?: RulesByQuorum<UponVotes, N>
  /**
   * Returns the messages that this message references, for protocols whose messages form a chain or
   * a DAG. A bare digest (`Proof.digestOf`) refers to the same index, and `{ index, digest }` to
   * the same or an earlier index of the lane. The node fetches any parents that are missing, and
   * runs the phase's handlers once the protocol's `lookup` finds them all. A parent below the
   * lane's low watermark counts as present, even though `lookup` may not find it.
   *
   * @example
   * ```ts
   * const parents = (block: { round: number; parents: Array<Uint8Array> }) =>
   *   block.parents.map((digest) => ({ index: block.round - 1, digest }))
   * ```
   */
  readonly parents?: (message: Message) => ReadonlyArray<Uint8Array | ParentRef>
  /**
   * Returns a collision-resistant hash (32 bytes) of a message's content, so that `parents` can
   * reference the messages of an unsigned phase. Messages with equal digests must have the same
   * parents. The protocol's `lookup` returns `{ content }` for such a message. The option requires
   * `fetched`, and only one phase in a lane may set it.
   */
  readonly digest?: (message: Message) => Uint8Array
  /**
   * Stores a missing parent that a peer has supplied, in a phase that sets `digest`. The copy has a
   * digest that some message references, but it is not a vote and has not passed `isValid`. Its
   * `author` is the peer that supplied it. The handler runs once the copy's parents are present.
   */
  readonly fetched?: UponMessage
}
/**
 * The result of `lookup`: a signed message, or a message of the phase that sets `digest`.
 * @inline
 */
export type LookupResult =
  | SignedMessage
  | {
      /** The message or its encoding, which must belong to the requested index. */
      readonly content: object | Uint8Array
    }
/**
 * A reference to a message in the same lane.
 * @inline
 */
export interface ParentRef {
  /** The index of the referenced message. A message with a parent above itself is malformed. */
  readonly index: number
  /** The digest of the referenced message (32 bytes). */
  readonly digest: Uint8Array
}
/** In a phase, a bare function is shorthand for `{ each: handler }`. */
export type AnyHandler = HandlerFunction | PhaseSpec

export interface MethodSpec {
  /** The local name, such as `preAccept`. */
  readonly name: string
  /** The full name, in the form `package.Service/Method`. */
  readonly fullName: string
  readonly call: CallKind
  readonly input: Codec
  readonly output: Codec
  /** The local names of the phases that this method may forward to. */
  readonly forwards: ReadonlyArray<string>
  /** The local names of the methods that this phase may reply to. */
  readonly replies: ReadonlyArray<string>
  readonly handler: AnyHandler
  /** For a multiparty method, whether cancellation or the deadline ends the local instance. */
  readonly abandon?: boolean
  /** Whether authors sign a phase's messages, or clients sign a multiparty method's requests. */
  readonly signed?: boolean
  /** Whether the signatures of this signed phase are shares of a threshold signature. */
  readonly isThreshold?: boolean
  /** The maximum size of the phase's messages, if it is less than `bodyBytesMax`. */
  readonly maxBytes?: number
  /** Whether the method has no side effects, so that a client may retry it in another epoch. */
  readonly readOnly?: boolean
  /** Whether the method returns a stream, and may therefore delay its reply deliberately. */
  readonly isLongPoll?: boolean
  /** Returns true if the request reads or closes a stream, and does not open one. */
  readonly continuesStream?: (body: Uint8Array) => boolean
  /** The application's handler of a streaming method, which `handler` runs to open a stream. */
  readonly streamHandler?: HandlerFunction
  /** Combines the decoded replies of a quorum for a standard client. See `Replica.combine`. */
  readonly combine?: (replies: ReadonlyArray<{ from: number; message: any }>) => object
  /** Returns the proofs in a decoded input, for verification. Absent if the type has no proofs. */
  readonly proofs?: (message: object, at?: Position) => ReadonlyArray<Proof>
  /** Where the input has its proofs, as paths of field numbers, such as `2,3.1`. */
  readonly proofFields?: string
  /** Present if the method is a phase of a subprotocol. */
  readonly nested?: Nesting
}

/** How the instances of a subprotocol share a phase. A round is `ownRound * keys + key`. */
export interface Nesting {
  readonly keys: number
  /** The number of rounds of each instance, as in {@link LaneSpec.rounds}. */
  readonly rounds: number | "latest"
  /** Whether a node sends the phase's messages only to itself, as an input or an output. */
  readonly isLocal: boolean
  /** See {@link locate}. */
  readonly locate: (message: object, at: Position) => Position
  /** Returns the encoded keys of all instances that can exist in a group with `size` members. */
  readonly listKeys: (size: number) => ReadonlyArray<number>
  /** Returns the fields of the key at a position, such as `["epoch=7", "proposer=2"]`. */
  readonly formatKey: (at: Position, system: QuorumSystem) => ReadonlyArray<string>
}

/** The context's `instances`, through which a protocol with subprotocols reads their progress. */
export interface Instances {
  /** Returns this node's message in a local phase, unless the instance has finished. */
  readonly getLocal: (phase: string, at: Position) => object | undefined
  readonly isFinished: (at: Position) => boolean
}

/** Returns the names of a protocol's own methods of one kind, without those of subprotocols. */
export const listNames = ({ methods }: ProtocolSpec, kind: CallKind): ReadonlyArray<string> =>
  methods.flatMap(({ call, name, nested }) => (call === kind && !nested ? name : []))

/** Returns a phase's options. A bare handler and a method that clients call have none. */
export const getPhaseSpec = ({ handler }: Pick<MethodSpec, "handler">): PhaseSpec =>
  typeof handler === "object" ? handler : {}

/** Returns true if some phase belongs to a client's call, and not to a lane. */
export const hasCallPhases = ({ methods }: Pick<ProtocolSpec, "methods">): boolean =>
  methods.some((it) => it.call === "phase" && getPhaseSpec(it).lane === undefined)

/**
 * Returns the position at which a phase message must count.
 *
 * @param at supplies what the message does not: the call, and the instance of a subprotocol
 * @throws whatever the phase's `owner`, `index` and `round` throw
 */
export const locate = (method: MethodSpec, message: object, at: Position): Position => {
  if (method.nested !== undefined) return method.nested.locate(message, at)
  const { lane: name = at.lane, owner, index, round } = getPhaseSpec(method)
  const lane = toLaneKey(name, owner?.(message))
  return { lane, index: index?.(message) ?? at.index, round: round?.(message) ?? 0 }
}

/**
 * Returns the number of instances that each keep only an author's latest round in this phase, or 0
 * if all rounds count.
 */
export const countLatest = (method: MethodSpec, { stateful }: ProtocolSpec): number => {
  const { rounds, keys = 1 }: Partial<Nesting> =
    method.nested ?? stateful?.lanes?.[getPhaseSpec(method).lane ?? ""] ?? {}
  return rounds === "latest" ? keys : 0
}

/** Names a phase, as in `echo` or `rbc.echo[proposer=2]`. */
export const formatPhase = (
  { name, nested }: MethodSpec,
  at: Position,
  system: QuorumSystem
): string => (nested === undefined ? name : `${name}[${describeRound(nested, at, system).key}]`)

/** Separates a subprotocol's key from its own round, for reports and diagrams. */
export const describeRound = (
  nested: Nesting | undefined,
  at: Position,
  system: QuorumSystem
): { readonly round: number; readonly key?: string } =>
  nested === undefined
    ? { round: at.round }
    : { round: Math.floor(at.round / nested.keys), key: nested.formatKey(at, system).join(", ") }

/** Returns true if other messages may reference the method's messages as parents. */
export const isReferable = (
  { signed, handler, nested }: MethodSpec,
  { methods }: ProtocolSpec
): boolean =>
  nested === undefined &&
  typeof handler === "object" &&
  (handler.digest !== undefined || (signed === true && [handler.each ?? []].flat().length > 0)) &&
  methods.some(
    ({ handler: other }) =>
      typeof other === "object" && other.lane === handler.lane && other.parents !== undefined
  )

/** See {@link PhaseSpec.sendBeforeSync}. */
export const sendsBeforeSync = ({ handler }: Pick<MethodSpec, "handler">): boolean =>
  typeof handler === "object" && handler.sendBeforeSync === true

/** See {@link PhaseSpec.perNode}. */
export const isPerNode = ({ handler }: Pick<MethodSpec, "handler">): boolean =>
  typeof handler === "object" && handler.perNode === true

export const fitsMethod = (
  { maxBytes = Number.POSITIVE_INFINITY }: Pick<MethodSpec, "maxBytes">,
  body: Uint8Array
): boolean => body.length <= maxBytes

/** Returns the first phase that sets `scheme = THRESHOLD`, if there is one. */
export const findThresholdPhase = (specs: ReadonlyArray<ProtocolSpec>): MethodSpec | undefined =>
  specs.flatMap(({ methods }) => methods).find(({ isThreshold }) => isThreshold === true)

/** Decodes untrusted bytes. Returns `undefined` if they are malformed. */
export const tryDecode = (codec: Codec, body: Uint8Array): object | undefined => {
  try {
    return codec.decode(body)
  } catch {
    return undefined
  }
}

/** The bytes of unknown or repeated fields that a signed request may contain. */
const PADDING_BYTES_MAX = 256

/**
 * Like {@link tryDecode}, but also rejects a signed request that is padded. Nodes allow a leader
 * only as much work as the executed commands justify, so a client could have it throttled.
 */
export const tryDecodeRequest = ({ input, signed }: MethodSpec, body: Uint8Array) => {
  const message = tryDecode(input, body)
  if (message === undefined || signed !== true || body.length <= PADDING_BYTES_MAX) return message
  // The decoder accepts a message that lacks a required field, but the encoder throws.
  const canonical = tryOrUndefined(() => input.encode(message))
  return canonical && body.length <= canonical.length + PADDING_BYTES_MAX ? message : undefined
}

/** Configures a lane: a numbered sequence of protocol instances. */
export interface LaneSpec {
  /**
   * The maximum number of instances that can be open concurrently, from 1 to 4,096. Required,
   * except in a lane whose instances never finish, where it defaults to 1.
   */
  readonly window?: number
  /**
   * The number of rounds per instance, from 1 to 128. Messages for higher rounds are rejected.
   *
   * With `"latest"`, any round is allowed, and each phase counts only the message from an author's
   * highest round. The instances of such a lane never finish unless `manualWatermark` is set.
   *
   * @defaultValue 1
   */
  readonly rounds?: number | "latest"
  /**
   * Keeps instances open until the protocol returns `setLowWatermark`, because other nodes may
   * still need this node's votes after it has decided. The protocol must advance the watermark at
   * least once every half window.
   *
   * @defaultValue false
   */
  readonly manualWatermark?: boolean
  /**
   * The limit that grows if the lane is stuck at it. Set this if every failed attempt to decide
   * uses up an index or a round, because the protocol could otherwise stall permanently.
   *
   * Once the low watermark has stayed in place for a second, and a correct member may need more
   * room, the limit grows by its declared size. Each further step takes twice as long, so a lane
   * reaches at most 17 times its size in a day. It shrinks as the low watermark advances, and on
   * restart.
   */
  readonly grows?: "window" | "rounds"
  /**
   * Gives every member its own sequence of indexes, with its own window and low watermark, so that
   * a quiet or faulty member stalls only its own sequence. Each phase of the lane then sets
   * `owner`, and a subprotocol's key has one `"member"` field, which is the owner.
   *
   * The window times the number of members may be at most 65,536. The lane cannot grow, have
   * messages with `parents`, or be the state machine's lane.
   *
   * @defaultValue false
   */
  readonly perMember?: boolean
}

/** The maximum encoded size of a checkpoint's position: a few counters for each member. */
export const POSITION_BYTES_MAX = 4_000

/** Lifecycle hooks. Like phase handlers, they are synchronous and return directives. */
export interface Hooks<Context = any, Result = unknown> {
  /** Runs after the node has replayed its write-ahead log. Start the protocol's timers here. */
  readonly onStart?: (context: Context) => Result
  /**
   * Runs when this node has fallen behind in `lane` and its peers may have discarded the messages
   * that it needs. `lowWatermark` is a lower bound on the peers' first unfinished index. Protocols
   * usually respond by starting a state transfer with `fetch`.
   */
  readonly onLagging?: (
    context: Context & {
      /** The name of the lane in which this node has fallen behind. */
      readonly lane: string
      /** In a `perMember` lane, the member in whose sequence this node has fallen behind. */
      readonly owner: NodeId | undefined
      /** A lower bound on the peers' first unfinished index. */
      readonly lowWatermark: number
    }
  ) => Result
  /**
   * Runs after the node has installed a snapshot that covers `lane` up to and including `index`.
   */
  readonly onSnapshotInstalled?: (
    context: Context & {
      /** The name of the state machine's lane. */
      readonly lane: string
      /** The last index that the snapshot includes. */
      readonly index: number
    }
  ) => Result
  /**
   * Runs with the digest of the state machine's state after `index`, so that replicas can detect
   * divergence. A node computes digests only if this hook is defined. Replicas with the same state
   * choose the same indexes.
   */
  readonly onStateDigest?: (context: Context & StateDigest) => Result
  /** Runs at the end of a turn in which one of the protocol's handlers ran. Form batches here. */
  readonly onTurnEnd?: (context: Context) => Result
}

export type HookName = keyof Hooks | "onCheckpoint"
export const HOOKS: ReadonlyArray<HookName> = [
  "onStart",
  "onLagging",
  "onSnapshotInstalled",
  "onCheckpoint",
  "onStateDigest",
  "onTurnEnd"
]

/**
 * The declarations of a stateful protocol, shared by the public API and the engine. `Type` is the
 * record type, `View` is the read-only state, and `L` and `T` are the lane and timer names.
 */
export interface Declarations<
  Type = Codec,
  State = unknown,
  View = any,
  Context = any,
  Result = unknown,
  L extends string = string,
  T extends string = string,
  Volatile = object,
  N extends string = string,
  Params = object
> extends Hooks<Context, Result> {
  /**
   * Returns the initial durable state, which must be plain data. `persist.FIELD(value)` replaces
   * one of the fields that it lists, so list even those that start as `undefined`.
   */
  readonly state?: (node: { readonly self: NodeId; readonly system: QuorumSystem }) => State
  /**
   * Returns the initial volatile state. `update.FIELD(value)` replaces a field without
   * logging it, and a restart resets every field. Handlers read these fields from `state`, but
   * `evolve` cannot access them. With this option, `state` must list all of its fields, even those
   * that start as `undefined`, and no field may appear in both.
   */
  readonly volatile?: (node: {
    readonly self: NodeId
    readonly system: QuorumSystem
    /** The membership's version number, which starts at 1 and increases with each change. */
    readonly epoch: number
  }) => Volatile
  /**
   * The Protobuf schema of records that change a part of a field, such as one entry of a map, which
   * `persist.FIELD` would log whole. If the message consists of a single `oneof`, `persist` has one
   * function per case.
   */
  readonly record?: Type
  /**
   * The protocol's lanes, by name. A name has 1 to 15 letters or digits, and starts with a
   * lowercase letter.
   */
  readonly lanes?: { readonly [Name in L]: LaneSpec }
  /**
   * Looks up a message in the state by its digest (`Proof.digestOf`, or the phase's `digest`).
   * Required for phases with `parents`. The node also uses it to serve peers that request the
   * message. It must be pure, and must find a message as soon as that message's handler has run.
   */
  readonly lookup?: (wanted: {
    /** The protocol's current state. */
    readonly state: View
    /** The name of the message's lane. */
    readonly lane: NoInfer<L>
    /** The index of the requested message. */
    readonly index: number
    /** The message's digest (32 bytes). */
    readonly name: Uint8Array
  }) => LookupResult | undefined
  /**
   * Returns false to postpone the request for a missing parent that the protocol would not store.
   * The node asks again on later ticks. It must be pure. By default, every parent is requested.
   */
  readonly shouldFetch?: (wanted: {
    /** The protocol's current state. */
    readonly state: View
    /** The name of the parent's lane. */
    readonly lane: NoInfer<L>
    /** The parent's index. */
    readonly index: number
    /** The parent's digest (32 bytes). */
    readonly name: Uint8Array
  }) => boolean
  /**
   * Timer handlers, by name. The `setTimer` directive schedules a timer, and its `argument` becomes
   * the handler's second parameter, whose type you must annotate. Timers do not survive a restart.
   */
  readonly timers?: { readonly [Name in T]: (context: Context, argument: any) => Result }
  /**
   * Returns the member that this node considers the leader, or 0 if there is no leader. The result
   * is used for metrics, logs and `routeToLeader`. The function must have no side effects.
   */
  readonly leader?: (node: {
    readonly self: NodeId
    readonly system: QuorumSystem
    readonly state: View
  }) => NodeId | 0
  /**
   * Makes clients send multiparty calls to the `leader` alone, and fall back to all nodes if the
   * leader does not reply promptly. Set it only if the leader can complete a call whose request no
   * other node has received. It has no effect in a Byzantine group.
   *
   * @defaultValue false
   */
  readonly routeToLeader?: boolean
  /**
   * Returns each learner's applied index, for the metric `quorate_learner_applied_index`: the
   * highest index that a quorum of the learner has applied, as far as this node knows.
   */
  readonly learnerIndexes?: (node: { readonly state: View }) => {
    readonly [learner: string]: number
  }
  /**
   * Returns settings that a parent protocol can replace for each instance, such as the dealer of a
   * broadcast. Handlers and `isValid` read them from `parameters`. The function must be pure.
   */
  readonly parameters?: (group: Omit<GroupView, "parameters">) => Params
  /**
   * The groups in which the protocol can run. A node refuses to start in any other group. The
   * simulator, the model checker and `quorate keygen --protocol` derive a group from it.
   */
  readonly requires?: Requirements
  /**
   * The protocol's own quorums, such as `{ large: ({ n, f }) => n - f }`. Their names are valid
   * keys of `agreed` and `heard`, and handlers read them from `quorums`. A rule of the same name in
   * the group file replaces the declared size. In a subprotocol, that name is `SUBPROTOCOL.NAME`.
   */
  readonly quorums?: { readonly [Name in N]: QuorumSize }
  /**
   * Lists of two or more quorums that must intersect, such as `[["elect", "accept"]]`. In a
   * Byzantine group, the intersection must contain a correct member. A node refuses to start if
   * its group violates a requirement.
   */
  readonly intersecting?: ReadonlyArray<AtLeastTwo<NoInfer<N> | "quorum">>
  /**
   * Rejects groups for a reason that `requires` cannot express. Returns the problem and its fix,
   * or `undefined` to accept the group. Quorate calls it before it starts a node or a simulation,
   * and before it accepts a membership change. It must be pure, so that all nodes decide alike.
   */
  readonly checkGroup?: (system: QuorumSystem) => GroupProblem | undefined
}

/** @inline */
export type AtLeastTwo<A> = readonly [A, A, ...ReadonlyArray<A>]

/**
 * The reason why a protocol's `checkGroup` rejects a group. Errors show both fields on one line.
 */
export interface GroupProblem {
  /** What is wrong with the group. */
  readonly reason: string
  /** How to fix the problem. */
  readonly hint: string
}

export interface StatefulSpec extends Declarations {
  /** Absent if `persist` takes a whole record. */
  readonly records?: RecordCases
  readonly evolve?: (state: any, record: any) => void
  /** Unlike in the public API, these handlers read `argument` from their context. */
  readonly timers?: { readonly [name: string]: HandlerFunction }
  readonly stateMachine?: StateMachineSpec
  /** src/protocol/checkpointPhases.ts adds the phases and the lane that this hook requires. */
  readonly onCheckpoint?: HandlerFunction
}

/** Gauge values, keyed by Prometheus metric name. */
export type Gauges = { readonly [metric: string]: number }

/** The cases of the only `oneof` in a record. `persist` has a function for each. */
export interface RecordCases {
  /** The name of the `oneof`. */
  readonly oneof: string
  readonly names: ReadonlyArray<string>
}

/**
 * The options of a replicated state machine, which executes decided commands in lane order. `Type`
 * is the command type, and `View` is the read-only state.
 */
export interface StateMachineOptions<
  Type = Codec,
  State = any,
  View = any,
  Query = any,
  Reply = object,
  L extends string = string
> {
  /** The Protobuf schema of commands. */
  readonly command: Type
  /**
   * The lane whose decisions the state machine executes.
   *
   * @defaultValue the first declared lane
   */
  readonly lane?: L
  /** Returns the initial state, which must be plain data. */
  readonly initial: () => State
  /**
   * Computes the reply for the `read` directive, without changing the state. Return `undefined` to
   * long-poll: the node retries the query after it has applied a later index.
   */
  readonly read?: (state: View, query: Query) => Reply | undefined
  /** Returns application-specific gauges, keyed by metric name. It must not change the state. */
  readonly gauges?: ((state: View) => Gauges) | undefined
  /**
   * Returns the size of the state in bytes. The node exports the size as a metric, and logs a
   * warning at 80% of the group's `stateBytesMax`.
   */
  readonly size?: (state: View) => number
  /**
   * Allows membership changes, in which the new members take over the state. The protocol must
   * order every call in `calls`, and a new member must be able to `fetch` the state.
   *
   * @defaultValue false
   */
  readonly reconfigurable?: boolean
  /**
   * Sends replies while this node is still persisting the decision, which takes one fsync off the
   * critical path. This is safe only if a quorum has persisted each command before any node
   * executes it, so that a restarted node can relearn the decision.
   *
   * @defaultValue false
   */
  readonly sendBeforeSync?: boolean
  /**
   * The protocol's limits on the bytes and the operations of a batch. The fair order of `calls`
   * charges each client for the part of a batch that its call occupies.
   *
   * @defaultValue 262,144 bytes and 512 operations
   */
  readonly batch?: { readonly bytes: number; readonly countMax: number }
  /**
   * Enables tentative execution through `apply(command, { tentative: true })`. The state must be a
   * `Table`, or an object of tables and primitives. The state machine's `apply` must have no side
   * effects, because the node rolls a command back if a different command is decided.
   *
   * @defaultValue false
   */
  readonly tentative?: boolean
  /**
   * Called after disaster recovery, when the state may be missing recent commands. Modify the state
   * in place so that identifiers already issued to clients are not reused.
   */
  readonly onRecovered?: (state: NoInfer<State>, recovery: Recovery) => void
  /**
   * Whether `apply` may return a `FailedResult`.
   * @internal
   */
  readonly logsFailures?: boolean
  /**
   * Returns the number of operations in a multiparty request, which is 1 unless it is a bundle.
   * @internal
   */
  readonly countOperations?: (request: object) => number
  /**
   * Returns the data that represents a state in snapshots and digests.
   * @internal
   */
  readonly toSnapshot?: (state: any) => unknown
  /**
   * The inverse of `toSnapshot`. An exception halts the node.
   * @internal
   */
  readonly fromSnapshot?: (snapshot: any) => unknown
  /**
   * The node halts at a snapshot or a log that has used a feature which is not defined.
   * @internal
   */
  readonly features?: Features
}
/** The parts of a state machine that an upgrade can add, by the names that an error shows. */
export interface Features {
  readonly defined: ReadonlySet<string>
  readonly listUsed: (state: any) => ReadonlyArray<string>
}
export interface StateMachineSpec extends StateMachineOptions {
  /** Returns the call that the command's `quorate.v1.CallId` field references. */
  readonly getCall?: (command: any) => CallId | undefined
  /** Executes one command. See `apply` in a protocol's `stateMachine`. */
  readonly apply: (state: any, command: any, context: ApplyContext) => unknown
}
/** Describes the command that a state machine is executing. */
export interface ApplyContext<Call = CallView> {
  /** The name of the lane in which the command was decided. */
  readonly lane: string
  /** The index at which the command was decided. */
  readonly index: number
  /** The call that receives the command's result, if any. */
  readonly call: Call | undefined
  /** The group's limit on the size of the state, in bytes. Reject commands that would exceed it. */
  readonly stateBytesMax: number
  /** The maximum size of the encoded reply, in bytes. */
  readonly bodyBytesMax: number
  /** Whether the command is executing before its decision, and may therefore be rolled back. */
  readonly tentative: boolean
  /**
   * In a replay, returns the content of the `FailedResult` that an operation of the command had
   * before the restart.
   * @internal
   */
  readonly getPastFailure?: ((part: number) => Uint8Array | undefined) | undefined
}

/** A compiled protocol, in the form that the engine runs. */
export interface ProtocolSpec {
  /** The service's full name, in the form `package.Service`. */
  readonly name: string
  /** The service's methods, with their codecs and handlers. */
  readonly methods: ReadonlyArray<MethodSpec>
  /** The declarations of a stateful protocol. Absent if the protocol has none. */
  readonly stateful?: StatefulSpec
}

/** Returns the IDs of the protocols whose state machines carry over to the next epoch. */
export const listInherited = (
  protocols: ReadonlyArray<Pick<ProtocolSpec, "name" | "stateful">>
): ReadonlyArray<MethodId> =>
  protocols
    .filter(({ stateful }) => stateful?.stateMachine?.reconfigurable === true)
    .map(({ name }) => getMethodId(name))

export const inheritsState = (protocols: Parameters<typeof listInherited>[0]): boolean =>
  listInherited(protocols).length > 0

/** The type of `Effect.isEffect`, which is injected because the engine does not import Effect. */
export type IsEffect = (value: unknown) => boolean

/** The value with which a handler's Effect succeeds. */
export type HandlerResult = Step

/** The property that marks an Effect to run sequentially with the same client's other Effects. */
export const PER_CLIENT = Symbol("per client")

/**
 * The property that marks an Effect whose handler has not run yet, because interceptors precede it.
 * The Effect starts at once, but reserves a place in its client's queue for that handler.
 */
export const MAYBE_PER_CLIENT = Symbol("maybe per client")

/** An Effect that is marked with {@link MAYBE_PER_CLIENT}. */
export interface MaybePerClient {
  /**
   * Returns the `effect` to run instead if the client has earlier Effects in its queue. The ordered
   * part of that `effect` waits until the Effect `signal` has run.
   */
  readonly [MAYBE_PER_CLIENT]: () => { readonly effect: unknown; readonly signal: unknown }
}

/** Signals that an Effect is still running, but that its client's next Effect may start. */
export const RELEASED = Symbol("released")

/** An Effect that ended with an unexpected error. */
export interface EffectFailure {
  /** The error's message. */
  readonly failure: string
  /** The Effect's `Cause`, which the engine passes back to the host for the log. */
  readonly cause?: unknown
}

/** What the host reports about an Effect: its result, its failure or {@link RELEASED}. */
export type EffectOutcome = HandlerResult | EffectFailure | typeof RELEASED
