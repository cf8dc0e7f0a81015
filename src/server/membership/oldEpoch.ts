/**
 * Winds down the calls of an epoch that the group no longer needs.
 *
 * An engine that has executed a stop sign stays only to answer the calls that were in flight.
 * Without a state machine, calls finish in the epoch in which they began, so the engine first
 * remains `closing`, and still accepts them. Disconnecting an engine looks like a crash to its
 * peers, so these periods affect only which calls get an answer.
 *
 * Invariant: every period is bounded, whatever the application does.
 */
import { mark } from "../../base/coverageMark.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Clock } from "../../base/ports.ts"
import type { EpochPlan } from "../../wire/messages/epochState.ts"
import { CALL_TIMEOUT_MS } from "../../wire/messages/message.ts"
import type { ReplicaEndpoint } from "../endpoint.ts"
import type { CoreParts } from "../node.ts"

/** The parts of an epoch's node that a membership change uses. */
export interface EpochNode extends Pick<CoreParts, "engine" | "core" | "wal"> {
  readonly endpoint: Pick<ReplicaEndpoint, "isParticipating"> & {
    channelTo(member: NodeId): unknown
  }
}

/**
 * An epoch that has a successor, and whose log the node still keeps.
 * @inline
 */
export interface OldEpochInfo {
  /** The epoch's number. */
  readonly number: number
  /**
   * What the epoch waits for, in this order:
   * - `"handover"`: this node, or else a quorum of the new members, has yet to start a later epoch.
   * - `"calls"`: its calls in flight are finishing, which takes at most two minutes.
   * - `"effects"`: only its pending Effects remain.
   */
  readonly waitingFor: "handover" | "calls" | "effects"
  /** The number of its Effects that have yet to succeed. */
  readonly pendingEffects: number
}

/** The time in which a stopped engine rejects its pending calls, and the rejections arrive. */
const REJECT_MS = 1_000

interface OldEpochOptions {
  readonly plan: EpochPlan
  /** The encoded chain that leads clients to the successor. */
  readonly chain: Uint8Array
  readonly inheritsState: boolean
  readonly lingerMs: number
  readonly clock: Clock
}

export class OldEpoch {
  private readonly options: OldEpochOptions
  private readonly sinceMs: number

  constructor(options: OldEpochOptions) {
    this.options = options
    this.sinceMs = options.clock.nowMs()
  }

  /**
   * Advances the engine, and returns true once it may be disconnected.
   *
   * @param isHurried whether the node is leaving, or needs room for the state of another epoch
   */
  tick({ engine, core }: EpochNode, isHurried: boolean): boolean {
    const { plan, chain, inheritsState, lingerMs, clock } = this.options
    const { status } = engine
    const atMs = clock.nowMs()
    const ageMs = atMs - this.sinceMs
    const enter = (state: "closing" | "over"): void => {
      if (core.hasStarted && status.epoch.state !== state && status.epoch.state !== "over")
        core.push({ kind: "epoch", atMs, status: { kind: "epoch", state, chain } })
    }
    if (inheritsState) {
      // An engine that has missed the stop sign cannot tell which calls were executed.
      if (!status.isStopped) return true
      enter("over")
      return ageMs >= Math.min(lingerMs, isHurried ? REJECT_MS : CALL_TIMEOUT_MS)
    }
    enter(ageMs < lingerMs ? "closing" : "over")
    const isDrained = status.overMembers.length === plan.system.size && core.isDrained
    if (!isDrained && ageMs >= 2 * lingerMs) mark("P19: an old epoch ended without its members")
    return isDrained || ageMs >= 2 * lingerMs
  }
}
