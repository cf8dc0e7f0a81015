/**
 * Hedged requests, which reduce the load on a group without exposing calls to a slow node.
 *
 * A request first goes to just enough nodes to satisfy the call's *policy*, the rule that decides
 * which replies complete the call. These are normally the fastest nodes. For a *multiparty* call,
 * in which the nodes run a protocol before they reply, the likely leader comes first instead. The
 * remaining targets are *deferred*. They receive the request after a delay, or as soon as the first
 * targets can no longer satisfy the policy by themselves.
 *
 * A *rank* is a node's index among the members, and a *slot* is its index among a call's targets.
 *
 * @source Dean and Barroso, The Tail at Scale, CACM 2013
 */
import { RankSet } from "../base/rankSet.ts"
import type { LatencyTracker } from "./latencies.ts"
import { DEFERRED, type PendingCall, SENT, WAITING } from "./pendingCall.ts"

/** What a client knows about the nodes, from which hedging selects a call's first targets. */
interface NodeHealth {
  readonly latencies: LatencyTracker
  readonly preferred: PreferredNode
  readonly isUp: (rank: number) => boolean
}

/**
 * Defers the targets that a new call does not need. A node with a stale latency estimate is not
 * deferred, so that the call refreshes the estimate.
 */
export const deferHedgedTargets = (call: PendingCall, health: NodeHealth, nowMs: number): void => {
  const { hedgeMs } = call.spec
  if (hedgeMs === undefined || call.oneWay) return
  const { targets, states } = call
  const { latencies, preferred } = health
  const initialTargets = new RankSet(targets.set.size)
  const deferredSlots: Array<number> = []
  let isEnough = false
  const ranks = call.multiparty
    ? preferred.order(targets.ranks)
    : latencies.sortByLatency(targets.ranks)
  for (const rank of ranks) {
    const slot = targets.slot(rank)
    if (states[slot] !== WAITING) continue
    if (isEnough || !health.isUp(rank)) {
      if (call.multiparty || !latencies.isStale(rank, nowMs)) deferredSlots.push(slot)
      continue
    }
    if (call.multiparty && initialTargets.count === 0) preferred.rank = rank
    initialTargets.add(rank)
    isEnough = call.collector!.canSucceed(initialTargets)
  }
  if (!isEnough || deferredSlots.length === 0) return
  for (const slot of deferredSlots) states[slot] = DEFERRED
  // Clamp to the deadline, because an infinite `hedgeAtMs` would mean that no target is deferred.
  call.hedgeAtMs = Math.min(nowMs + hedgeMs, call.deadlineAtMs)
  call.atMs = Math.min(call.atMs, call.hedgeAtMs)
}

/**
 * Tracks which node receives hedged multiparty calls first. In many protocols the leader can
 * complete a call without the other nodes receiving the request, but the client does not know which
 * node is the leader. The client therefore stays with a node as long as calls receive replies
 * before the hedging delay expires, and otherwise tries the next rank.
 */
export class PreferredNode {
  rank = 0
  /** The highest ID of a call that received a reply before it was hedged. */
  private lastRepliedCallId = 0

  /** Rotates ascending ranks so that they start at the preferred rank. */
  order(ranks: ReadonlyArray<number>): ReadonlyArray<number> {
    const at = ranks.findIndex((rank) => rank >= this.rank)
    return at <= 0 ? ranks : [...ranks.slice(at), ...ranks.slice(0, at)]
  }
  recordReply(callId: number): void {
    this.lastRepliedCallId = Math.max(this.lastRepliedCallId, callId)
  }
  /**
   * Moves on to the next rank because the preferred node did not reply within the hedging delay. If
   * a later call has received a reply in time, the node is evidently working, and stays preferred.
   */
  recordTimeout(rank: number, callId: number): void {
    if (rank === this.rank && this.lastRepliedCallId < callId) this.rank++
  }
}

/** Returns true if the call has deferred targets and cannot satisfy its policy without them. */
export const shouldHedge = (call: PendingCall, health: NodeHealth): boolean => {
  if (call.hedgeAtMs === Number.POSITIVE_INFINITY) return false
  const { ranks, set } = call.targets
  const activeTargets = new RankSet(set.size)
  for (const [slot, state] of call.states.entries()) {
    const rank = ranks[slot]!
    if ((state === SENT || state === WAITING) && health.isUp(rank)) activeTargets.add(rank)
  }
  try {
    return !call.collector!.canSucceed(activeTargets)
  } catch {
    // Hedge anyway. The call fails if the policy throws again when the next reply arrives.
    return true
  }
}

/** Marks the deferred targets as waiting. The caller must then dispatch the call to them. */
export const releaseHedgedTargets = (
  call: PendingCall,
  { latencies, preferred }: NodeHealth,
  nowMs: number
): void => {
  const isDue = call.hedgeAtMs <= nowMs
  call.hedgeAtMs = Number.POSITIVE_INFINITY
  for (const [slot, state] of call.states.entries()) {
    if (state === DEFERRED) call.states[slot] = WAITING
    else if (state === SENT && isDue) {
      const rank = call.targets.ranks[slot]!
      if (call.multiparty) preferred.recordTimeout(rank, call.id)
      else latencies.markLate(rank)
    }
  }
}
