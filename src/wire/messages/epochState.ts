/** An epoch's configuration, and an engine's progress through it. */

import { NO_BYTES } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { QuorumSystem } from "../../quorum/QuorumSystem.ts"
import { EPOCH_STATES, type EpochState, type EpochStatus } from "./epochStatus.ts"
import type { LaneKey } from "./laneKey.ts"
import type { MethodId } from "./message.ts"

/** Tracks one engine's progress through its epoch. */
export class EpochProgress {
  /** The epoch number, starting at 1. */
  readonly number: number
  status: EpochStatus = { kind: "epoch", state: "active", chain: NO_BYTES }
  /** The protocols whose stop sign, the epoch's last call, is pending or has been applied. */
  readonly stopSigns = new Set<MethodId>()
  /** The first authorized stop sign that this node has learned of. */
  authorized: SignedStopSign | undefined

  constructor(number: number) {
    this.number = number
  }

  get state(): EpochState {
    return this.status.state
  }

  /** Applies a transition. Returns false, and changes nothing, if the transition is stale. */
  advance(to: EpochStatus): boolean {
    if (EPOCH_STATES.indexOf(to.state) <= EPOCH_STATES.indexOf(this.state)) return false
    this.status = to
    return true
  }
}

/** A stop sign, with the signatures of the members that have endorsed it. */
export interface SignedStopSign {
  readonly session: LaneKey
  readonly body: Uint8Array
  readonly signature: Uint8Array
}

/** One epoch of a group. */
export interface EpochPlan {
  /** The epoch number, starting at 1. */
  readonly number: number
  readonly system: QuorumSystem
  /** The canonical encoding of the epoch's group file, as sent to members and clients. */
  readonly encodedConfig: Uint8Array
  /** The digest of the settings that all members must share, to which signatures are bound. */
  readonly digest: Uint8Array
  readonly addresses: ReadonlyMap<NodeId, string>
  /** The members' public keys. The map is empty if the group has no keys. */
  readonly keys: ReadonlyMap<NodeId, Uint8Array>
}
