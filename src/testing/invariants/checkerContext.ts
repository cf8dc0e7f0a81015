/** The options of the invariant checkers, and the facts about a run that they share. */

import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { FaultModel } from "../../quorum/FaultModel.ts"
import type { QuorumSystem } from "../../quorum/QuorumSystem.ts"
import type { ProtocolSpec } from "../../server/engine/types/protocol.ts"
import type { LaneKey } from "../../wire/messages/laneKey.ts"
import type { Fail, Violation } from "../linearizability/propertyViolation.ts"
import type { Steps } from "../simulator/time/userCode.ts"
import type { CallFormatter, CallKey } from "./callKey.ts"
import type { EpochOptions } from "./checkEpochs.ts"
import type { SimCall } from "./simCall.ts"
import type { Trust } from "./trust.ts"

/** Guarantees that only some protocols provide. */
export interface Guarantees {
  /**
   * If one correct node replies to a call or decides an index, all correct nodes eventually do.
   * With the value `"decisions"`, this is guaranteed only for decisions, and not for replies.
   */
  readonly totality: boolean | "decisions"
  /**
   * A node replies or decides only after a quorum of members has sent messages in the instance.
   * This is not checked in a group with learners.
   */
  readonly quorums: boolean
  /** If a phase ends a call on one correct node, every correct node ends it or reports a gap. */
  readonly finalSteps?: boolean
  /** Whether correct nodes may send different replies to one call. Defaults to false. */
  readonly repliesMayDiffer?: boolean
}

export interface CheckersOptions {
  readonly spec: ProtocolSpec
  /** The non-Byzantine nodes to which the guarantees apply. */
  readonly correct: ReadonlyArray<NodeId>
  /** By default, all nodes and clients have the same trust assumptions. */
  readonly trust?: Trust
  /** The largest weight that a quorum can omit. Defaults to the tolerated faults. */
  readonly unreachableMax?: number
  readonly durable: boolean
  readonly members: number
  /** Needed to name the instances of subprotocols. */
  readonly system?: QuorumSystem
  /** Defaults to the number of members. */
  readonly totalWeight?: number
  /** Defaults to a weight of 1 for every member. */
  readonly weightOf?: (node: NodeId) => number
  readonly model: FaultModel
  readonly guarantees: Guarantees
  /** The number of indexes that the state machine's lane skips at the start. Defaults to 0. */
  readonly skipped?: number
  /** Defaults to `LIMITS`. */
  readonly limits?: Limits
  /** Runs an Effect that `apply` returned, and returns other values unchanged. */
  readonly resolveEffect?: (result: unknown) => Steps<unknown>
  /** Absent if the group is never reconfigured. */
  readonly epoch?: EpochOptions
  /** Milliseconds since the run began. */
  readonly nowMs: () => number
}

/** What an individual checker may use of `Checkers`, which documents each member. */
export interface CheckerContext {
  readonly options: CheckersOptions
  readonly violation: Violation | undefined
  readonly calls: ReadonlyArray<SimCall>
  readonly live: ReadonlyArray<NodeId>
  readonly mustProgress: ReadonlyArray<NodeId>
  readonly hasTimers: boolean
  readonly callsEndedMs: number
  readonly epochEndedMs: ReadonlyMap<NodeId, number>
  readonly fail: Fail
  readonly formatCall: CallFormatter
  readonly formatInstance: (lane: LaneKey, index: number) => string
  readonly hasFinished: (node: NodeId, lane: LaneKey, index: number) => boolean
  readonly isMultiparty: (key: CallKey) => boolean
  readonly decodeReply: (key: CallKey, body: Uint8Array) => unknown
}
