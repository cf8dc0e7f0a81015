/**
 * Hedged requests, which reduce the load on a group without exposing calls to a slow node.
 *
 * A request first goes to just enough nodes to satisfy the call's policy. These are normally the
 * fastest nodes. For a multiparty call, leaderRouter.ts chooses them instead. The remaining targets
 * are *deferred*. They receive the request after a delay, or as soon as the first targets can no
 * longer satisfy the policy by themselves.
 *
 * @source Dean and Barroso, The Tail at Scale, CACM 2013
 */
import { RankSet } from "../base/rankSet.ts"
import type { LatencyTracker } from "./latencies.ts"
import type { LeaderRouter } from "./leaderRouter.ts"
import { DEFERRED, type PendingCall, SENT, WAITING } from "./pendingCall.ts"

/** What a client knows about the nodes, from which hedging selects a call's first targets. */
interface NodeHealth {
  readonly latencies: LatencyTracker
  readonly router: LeaderRouter
  readonly isUp: (rank: number) => boolean
}

/**
 * Defers the targets that a new call does not need.
 * @param routed the number of multiparty calls that already have deferred targets
 */
export const deferHedgedTargets = (
  call: PendingCall,
  health: NodeHealth,
  nowMs: number,
  routed: number
): void => {
  const hedgeMs = call.multiparty
    ? health.router.deferFollowers(call, nowMs, routed)
    : deferSlowTargets(call, health, nowMs)
  if (hedgeMs === undefined) return
  // Clamp to the deadline, because an infinite `hedgeAtMs` would mean that no target is deferred.
  call.hedgeAtMs = Math.min(nowMs + hedgeMs, call.deadlineAtMs)
  call.atMs = Math.min(call.atMs, call.hedgeAtMs)
}

/**
 * Returns the hedging delay if any target was deferred. A node with a stale latency estimate is not
 * deferred, so that the call refreshes the estimate.
 */
const deferSlowTargets = (call: PendingCall, health: NodeHealth, nowMs: number) => {
  const { hedgeMs } = call.spec
  if (hedgeMs === undefined || call.oneWay) return undefined
  const { targets, states } = call
  const { latencies } = health
  const initialTargets = new RankSet(targets.set.size)
  const deferredSlots: Array<number> = []
  let isEnough = false
  for (const rank of latencies.sortByLatency(targets.ranks)) {
    const slot = targets.slot(rank)
    if (states[slot] !== WAITING) continue
    if (isEnough || !health.isUp(rank)) {
      if (!latencies.isStale(rank, nowMs)) deferredSlots.push(slot)
      continue
    }
    initialTargets.add(rank)
    isEnough = call.collector!.canSucceed(initialTargets)
  }
  if (!isEnough || deferredSlots.length === 0) return undefined
  for (const slot of deferredSlots) states[slot] = DEFERRED
  return hedgeMs
}

/** Returns true if a new multiparty call has the same deferred targets as a routed call. */
export const hasSameRoute = (routed: PendingCall, { leader, states }: PendingCall): boolean => {
  if (leader !== routed.leader) return false
  for (let rank = 0; rank < states.length; rank++)
    if ((states[rank] === DEFERRED) !== (routed.states[rank] === DEFERRED)) return false
  return true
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
  // A follower's reply would satisfy the policy, but a follower cannot order the call.
  if (call.multiparty && !activeTargets.has(call.leader)) return true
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
  { latencies }: NodeHealth,
  nowMs: number
): void => {
  const isDue = call.hedgeAtMs <= nowMs
  call.hedgeAtMs = Number.POSITIVE_INFINITY
  for (const [slot, state] of call.states.entries()) {
    if (state === DEFERRED) call.states[slot] = WAITING
    else if (state === SENT && isDue && !call.multiparty)
      latencies.markLate(call.targets.ranks[slot]!)
  }
}
