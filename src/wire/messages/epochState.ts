/**
 * The lifecycle of an epoch. epochStatus.ts defines its states.
 *
 * If a protocol has a state machine, all members must leave the epoch in the same state. They
 * therefore agree on a stop sign, which also identifies the next epoch.
 */

import { bytesEqual, NO_BYTES } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { RankSet } from "../../base/rankSet.ts"
import type { QuorumSystem } from "../../quorum/QuorumSystem.ts"
import { type EpochState, type EpochStatus, hasReached } from "./epochStatus.ts"
import type { LaneKey } from "./laneKey.ts"
import type { MethodId } from "./message.ts"

/**
 * Returns the members that have reported `description` as the configuration of an epoch.
 *
 * @param reported each member's report, indexed by rank
 */
export const findMatchingRanks = (
  reported: ReadonlyArray<Uint8Array | undefined>,
  description: Uint8Array
): RankSet => {
  const ranks = [...reported.keys()]
  return RankSet.of(
    reported.length,
    ranks.filter((rank) => reported[rank] !== undefined && bytesEqual(reported[rank], description))
  )
}

/** Tracks one node's progress through an epoch. */
export class EpochProgress {
  /** The epoch number, starting at 1. */
  readonly number: number
  state: EpochState
  /** The protocols whose stop sign, the epoch's last call, is pending or has been applied. */
  readonly stopSigns = new Set<MethodId>()
  /** The stop sign that each member has most recently signed. */
  readonly endorsements = new Map<NodeId, SignedStopSign>()
  /** The first authorized stop sign that this node has learned of. */
  authorized: SignedStopSign | undefined
  /**
   * The index of the next `Table` page to encode. A node encodes its state gradually before the
   * epoch ends, so that the final snapshot causes only a short pause.
   */
  nextPage = 0
  /** The encoded configuration of the next epoch. It is empty until the epoch is closing. */
  next: Uint8Array = NO_BYTES
  /** The latest transition, if any. */
  lastStatus: EpochStatus | undefined

  constructor(number: number) {
    this.number = number
    this.state = number > 1 ? "announced" : "active"
  }

  get acceptsCalls(): boolean {
    return this.state === "active" || this.state === "closing"
  }

  /** Applies a transition. Returns false, and changes nothing, if the transition is stale. */
  advance(to: EpochStatus): boolean {
    const changesSuccessor = to.state === "closing" && !bytesEqual(to.next, this.next)
    const wasEstablished = this.lastStatus?.isEstablished === true
    const isStale = hasReached(this.state, changesSuccessor ? "over" : to.state)
    if (isStale && (wasEstablished || to.isEstablished !== true)) return false
    const { state, next } = isStale ? this : to
    this.state = state
    this.next = next
    const isEstablished = wasEstablished || to.isEstablished === true
    this.lastStatus = { kind: "epoch", state, next, ...(isEstablished && { isEstablished }) }
    return true
  }
}

/** A stop sign's session, with one member's signature or with the whole proof. */
export interface SignedStopSign {
  readonly session: LaneKey
  readonly signature: Uint8Array
}

/** One epoch of a group. */
export interface EpochPlan {
  /** The epoch number, starting at 1. */
  readonly number: number
  readonly system: QuorumSystem
  /** The canonical encoding of the epoch's group file, as sent to members and clients. */
  readonly encodedConfig: Uint8Array
}
