/** The entries of the WAL. One step's entries form a single atomic record. */
import type { ErrorCode } from "../../../base/errorCode.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { EpochStatus } from "../../../wire/messages/epochStatus.ts"
import type { LaneKey } from "../../../wire/messages/laneKey.ts"
import type { MethodId, PhaseMessage } from "../../../wire/messages/message.ts"
import type { Batch } from "./batch.ts"
import type { Snapshot, SnapshotMetadata } from "./snapshot.ts"

/** A call's final reply or failure at this node. */
export interface FinalEntry {
  readonly kind: "final"
  readonly session: LaneKey
  readonly index: number
  readonly code?: ErrorCode
  readonly detail?: string
  readonly body: Uint8Array
  readonly status?: Uint8Array
}
/** The error of a call's handler, which never runs again. The node still counts the votes. */
export interface AbstainedEntry extends Omit<FinalEntry, "kind"> {
  readonly kind: "abstained"
}
/** A phase handler has returned an Effect. The entry holds everything that the handler can read. */
export interface EffectStartedEntry {
  readonly kind: "effectStarted"
  readonly session: LaneKey
  readonly index: number
  /** The client against whose quota the Effect counts, or an empty string if it is unknown. */
  readonly client: string
  /** The full name of the handler's phase, and the name of its rule. */
  readonly phase: string
  readonly rule: string
  /** The round and author of the vote that triggered the rule. */
  readonly round: number
  readonly author: NodeId
  readonly values: ReadonlyArray<LoggedValue>
  /** Empty unless the phase is threshold-signed. */
  readonly thresholdSignature: Uint8Array
  readonly waitedMs: number
}
/** The identical votes in one phase and round. The signature of an unsigned vote is empty. */
export interface LoggedValue extends Pick<PhaseMessage, "method" | "round" | "body"> {
  /** A voter whose budget (voteBudget.ts) pays for the body, or 0 if no budget does. */
  readonly payer: NodeId
  readonly voters: ReadonlyArray<{ readonly author: NodeId; readonly signature: Uint8Array }>
}
/** A restarted node is about to run a pending Effect, and is the `starts`-th process to do so. */
export interface EffectResumedEntry {
  readonly kind: "effectResumed"
  readonly session: LaneKey
  readonly index: number
  readonly starts: number
}
/** A step has voted, and must not vote again. `rule` is empty for the call's own handler. */
export interface VotedEntry {
  readonly kind: "voted"
  readonly session: LaneKey
  readonly index: number
  readonly method: MethodId
  readonly rule: string
  readonly step: string
}
/** A step's Effect has ended or its call was discarded, so nothing may trigger the step again. */
export interface StepEndedEntry {
  readonly kind: "stepEnded"
  readonly session: LaneKey
  readonly index: number
  readonly step: string
}
/** The number of times that this node may have missed decisions. */
export interface GapsEntry {
  readonly kind: "gaps"
  readonly count: number
}
/** A record from a `persist` directive. Replay passes it to `evolve` again. */
export interface PersistedEntry {
  readonly kind: "stored"
  /** {@link MethodId} of "package.Service". */
  readonly protocol: MethodId
  readonly body: Uint8Array
}
/** A snapshot after `index`, either received from a peer or written as part of a checkpoint. */
export interface InstalledEntry {
  readonly kind: "installed"
  readonly protocol: MethodId
  readonly lane: LaneKey
  readonly index: number
  /** The encoded snapshot. It is empty if the preceding `part` entries contain the snapshot. */
  readonly body: Uint8Array
  /** The same snapshot, which lets the WAL write it in parts. Absent during replay. */
  readonly snapshot?: Snapshot
}
/** The previous epoch's final state, which is in a file. Replay turns it into `installed`. */
export interface InheritedEntry extends SnapshotMetadata {
  readonly kind: "inherited"
  readonly protocol: MethodId
  readonly lane: LaneKey
}
/** One part of a snapshot that is too large for one record. `installed` follows the last part. */
export interface SnapshotPartEntry {
  readonly kind: "part"
  readonly protocol: MethodId
  /** Counts from 0. Part 0 discards any earlier sequence that a crash left incomplete. */
  readonly partNumber: number
  readonly body: Uint8Array
}
/** The commands that were decided at an index. The state machine reexecutes them on replay. */
export interface DecidedEntry {
  readonly kind: "decided"
  readonly protocol: MethodId
  readonly lane: LaneKey
  readonly index: number
  readonly items: Batch
}
/**
 * Records that this node has executed the commands above `after` and up to `index`, and lists those
 * at `index` that failed. See replication/executionLog.ts.
 */
export interface ExecutedEntry {
  readonly kind: "executed"
  readonly protocol: MethodId
  /** The index of the last snapshot that the node installed. */
  readonly after: number
  readonly index: number
  readonly failures: ReadonlyArray<LoggedFailure>
  /** The methods and tables that the state uses, except those that earlier entries list. */
  readonly features: ReadonlyArray<string>
}
export interface LoggedFailure {
  /** The command's position in its batch, starting at 0. */
  readonly position: number
  readonly content: Uint8Array
}
/** Records that a checkpoint follows this index, with the protocol's encoded position. */
export interface CheckpointDueEntry {
  readonly kind: "checkpointDue"
  readonly protocol: MethodId
  readonly index: number
  readonly position: Uint8Array
}
/** A stable checkpoint with which the node must still compare its own. */
export interface UnreachedEntry extends Omit<CheckpointDueEntry, "kind"> {
  readonly kind: "unreached"
  readonly digest: Uint8Array
}
/**
 * Records that the sessions opened at or before this time were evicted, so none of their calls may
 * execute on this node again. It is the first entry that its step logs.
 */
export interface ExpiryEntry {
  readonly kind: "expiryWatermark"
  readonly expiryWatermarkMs: number
}
/** Records that the protocol no longer needs the lane's instances below `index`. */
export interface WatermarkEntry {
  readonly kind: "lowWatermark"
  readonly lane: LaneKey
  readonly index: number
}
/** Marks a disaster recovery. The WAL may be missing commands that the lost members had decided. */
export interface RecoveredEntry extends Recovery {
  readonly kind: "recovered"
  /** The protocol whose state was restored from a backup, or "" after any other recovery. */
  readonly service: string
}
/** Describes a disaster recovery or a restore. It is identical on every replica. */
export interface Recovery {
  /** A hexadecimal string that is unique to this recovery. */
  readonly name: string
  /** The time of the recovery by the operator's clock, in milliseconds since the Unix epoch. */
  readonly timeMs: number
}
/** The first entry of a checkpoint, which is a record that replaces all earlier records. */
export interface CheckpointHeader {
  readonly kind: "checkpoint"
  /** The sent log has no gaps from this sequence number on. Its messages follow in the record. */
  readonly firstSent: number
  readonly lastSent: number
}
/** A peer's store ID, and the sequence number up to which it has finished this node's messages. */
export interface MemberEntry {
  readonly kind: "member"
  readonly node: NodeId
  readonly storeId: string
  readonly finished: number
}
/** The highest sequence number that this node has ever received from the peer. */
export interface HeardEntry {
  readonly kind: "heard"
  readonly node: NodeId
  readonly sequence: number
}
/** An upper bound on the sequence numbers that the peer has received from this node. */
export interface HeardByEntry {
  readonly kind: "heardBy"
  readonly node: NodeId
  readonly sequence: number
}
/** A client session. Its cached replies follow as {@link FinalEntry} entries. */
export interface SessionEntry {
  readonly kind: "session"
  readonly session: LaneKey
  readonly ackedBelow: number
  /** The start and the exclusive end of each range of unfinished indexes below `ackedBelow`. */
  readonly unfinished: ReadonlyArray<number>
  /** The calls that the node has given up, in ascending order. */
  readonly abandoned: ReadonlyArray<number>
  /** See `Session.lastForgotten`. */
  readonly lastForgotten: number
}
/** The progress of a protocol lane. */
export interface LaneEntry {
  readonly kind: "lane"
  readonly lane: LaneKey
  readonly lowWatermark: number
  /** The finished indexes above `lowWatermark`, in ascending order. */
  readonly ahead: ReadonlyArray<number>
}
/** A protocol's durable state, as plain data. */
export interface StateEntry {
  readonly kind: "state"
  readonly protocol: MethodId
  readonly body: Uint8Array
}
/**
 * The entries that checkpoints consist of. An ordinary step can also log `member`, to record a
 * peer's store ID or progress, and `lane`, when it finishes an instance whose handler threw.
 */
export type CheckpointEntry = CheckpointHeader | MemberEntry | SessionEntry | LaneEntry | StateEntry
export type WalEntry =
  | PhaseMessage
  | FinalEntry
  | AbstainedEntry
  | EffectStartedEntry
  | EffectResumedEntry
  | StepEndedEntry
  | VotedEntry
  | GapsEntry
  | PersistedEntry
  | DecidedEntry
  | ExecutedEntry
  | CheckpointDueEntry
  | UnreachedEntry
  | InstalledEntry
  | InheritedEntry
  | SnapshotPartEntry
  | WatermarkEntry
  | ExpiryEntry
  | EpochStatus
  | HeardEntry
  | HeardByEntry
  | RecoveredEntry
  | CheckpointEntry

/** The entries of one step, in the order in which the step produced them. */
export interface WalRecord {
  readonly entries: ReadonlyArray<WalEntry>
}
