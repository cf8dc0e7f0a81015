/**
 * Winds down the engine of an epoch that the group no longer needs.
 *
 * An engine that has executed a stop sign stays only to answer the calls that were in flight.
 * Without a state machine, calls finish in the epoch in which they began, so the engine first
 * remains `closing`, and still accepts them. Ending an engine looks like a crash to its peers, so
 * these periods affect only which calls get an answer.
 *
 * Invariant: an engine ends only once its log holds nothing that must outlive it. Its pending
 * Effects have succeeded, and the node's next epoch has taken over its gaps.
 */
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

/** The time in which a stopped engine rejects its pending calls, and the rejections arrive. */
const REJECT_MS = 1_000

interface OldEpochOptions {
  readonly plan: EpochPlan
  /** The encoded chain that leads clients to the successor. */
  readonly chain: Uint8Array
  readonly inheritsState: boolean
  readonly lingerMs: number
  readonly clock: Clock
  readonly report: (message: string) => void
}

export class OldEpoch {
  private readonly options: OldEpochOptions
  private readonly sinceMs: number

  constructor(options: OldEpochOptions) {
    this.options = options
    this.sinceMs = options.clock.nowMs()
  }

  /**
   * Advances the engine, and returns true once it may end.
   *
   * @param heir the node of the next epoch, unless this node has left the group
   * @param isHurried whether another change is waiting, because a node keeps only one old epoch
   */
  tick(node: EpochNode, heir: EpochNode | undefined, isHurried: boolean): boolean {
    const { plan, report } = this.options
    const { status } = node.engine
    if (!this.hasFinished(node, isHurried, heir === undefined) || node.core.hasPendingEffects)
      return false
    const gaps = status.countFinalGaps(plan.system.isQuorum(status.overMembers))
    if (gaps === 0) return true
    if (heir !== undefined) return heir.core.inheritGaps(plan.number, gaps)
    report(`this node may have missed decisions: epoch ${plan.number} has ended with gaps`)
    return true
  }

  private hasFinished({ engine, core }: EpochNode, isHurried: boolean, isLeaving: boolean) {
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
      return ageMs >= Math.min(lingerMs, isHurried || isLeaving ? REJECT_MS : CALL_TIMEOUT_MS)
    }
    const periodMs = isHurried ? Math.min(lingerMs, CALL_TIMEOUT_MS) : lingerMs
    enter(ageMs < periodMs ? "closing" : "over")
    const isDrained = status.overMembers.length === plan.system.size && core.isDrained
    return isDrained || ageMs >= 2 * periodMs
  }
}
