/**
 * Leader routing, which sends a multiparty call to the leader instead of to every node.
 *
 * A protocol that sets `routeToLeader` names its leader in each reply. The client has no route at
 * first, so it calls all nodes and uses that call as a *probe*. Once the leader has replied to the
 * probe, later calls go to the leader, and are hedged to the other nodes (hedging.ts). Every node
 * learns each decision, so a follower near the client may reply well before a distant leader. If
 * the probe finds such a follower, the route includes that follower too.
 *
 * Invariants:
 * - Only the leader's own reply creates a route, and a call that has to be hedged deletes it. An
 *   unresponsive leader therefore delays the calls in flight, but no later calls.
 * - Followers keep receiving probes, because they rely on requests to discard acknowledged replies
 *   and to detect that the group is not idle.
 *
 * See docs/decisions/0079-leader-routing.md.
 */
import { mark } from "../base/coverageMark.ts"
import { RankSet } from "../base/rankSet.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { MethodId, Reply } from "../wire/messages/message.ts"
import { addSample } from "./latencies.ts"
import { DEFERRED, type PendingCall } from "./pendingCall.ts"

/** The default hedging delay is this minimum plus a multiple of the average latency. */
export const HEDGE_MS_MIN = 50
const HEDGE_LATENCIES = 3
/** Shorter than an election, so that the next leader already has the call when it takes over. */
export const HEDGE_MS_MAX = 500
/** A follower joins the route if it replies at least this much earlier than the leader. */
export const FOLLOWER_GAIN_MS = 5
/** A call becomes a probe after this time, this many replies or this many bytes of replies. */
export const PROBE_AFTER = { ms: 2_000, replies: 256, bytes: 1_048_576 }

/** What the client knows about the leader that serves one method. */
class Route {
  /** The leader's rank, or -1 if calls go to all nodes. */
  leader = -1
  /** The leader, and possibly one follower. */
  ranks: RankSet | undefined
  /** The leader's rank if no follower replied much earlier to the last probe, and otherwise -1. */
  promptLeader = -1
  latencyMs = Number.POSITIVE_INFINITY
  /** The first reply to a probe for which the leader's reply is outstanding. */
  probe: (Pick<Reply, "session" | "index"> & { rank: number; atMs: number }) | undefined
  /** When the last call to all nodes started, and the replies that have arrived since then. */
  sinceProbe: { readonly startMs: number; replies: number; bytes: number }

  constructor(startMs: number) {
    this.sinceProbe = { startMs, replies: 0, bytes: 0 }
  }
}

export class LeaderRouter {
  private readonly system: QuorumSystem
  /** Has at most one entry for each method that this client has called. */
  private readonly routes = new Map<MethodId, Route>()

  constructor(system: QuorumSystem) {
    this.system = system
  }

  /**
   * Defers the targets of a new multiparty call that are not on its route.
   *
   * @param routed the routed calls in flight. A probe takes them along, so they make it rarer.
   * @returns the hedging delay, or `undefined` if the call goes to all of its targets at once
   */
  deferFollowers(call: PendingCall, nowMs: number, routed: number): number | undefined {
    const { spec, states } = call
    const route = this.routes.get(spec.method)
    if (route?.ranks === undefined || !this.isRoutable(call) || call.pending < states.length)
      return undefined
    const { startMs, replies, bytes } = route.sinceProbe
    const isProbeDue =
      nowMs >= startMs + PROBE_AFTER.ms ||
      replies >= PROBE_AFTER.replies * (1 + routed) ||
      bytes >= PROBE_AFTER.bytes
    if (route.leader < 0 || isProbeDue) {
      route.sinceProbe = { startMs: nowMs, replies: 0, bytes: 0 }
      return undefined
    }
    if (route.ranks.count === states.length || !call.collector!.canSucceed(route.ranks))
      return undefined
    mark("call routed to the leader")
    call.leader = route.leader
    for (let rank = 0; rank < states.length; rank++)
      if (!route.ranks.has(rank)) states[rank] = DEFERRED
    const delayMs = HEDGE_MS_MIN + HEDGE_LATENCIES * route.latencyMs
    return spec.hedgeMs ?? Math.ceil(Math.min(delayMs, HEDGE_MS_MAX, spec.timeoutMs / 2))
  }

  /**
   * Learns from a reply that names a leader.
   *
   * @param call the reply's call, or `undefined` if an earlier reply has completed it
   */
  recordReply(rank: number, reply: Reply, call: PendingCall | undefined, nowMs: number): void {
    const leader = this.system.rank(reply.leader!)
    if (leader < 0) return
    const { session, index } = reply
    if (call !== undefined && this.isRoutable(call)) {
      const { method, timeoutMs } = call.spec
      const startMs = call.deadlineAtMs - Math.ceil(timeoutMs)
      let route = this.routes.get(method)
      if (route === undefined) this.routes.set(method, (route = new Route(startMs)))
      route.latencyMs = addSample(route.latencyMs, Math.min(nowMs - startMs, HEDGE_MS_MAX))
      route.sinceProbe.replies++
      route.sinceProbe.bytes += reply.body.length
      if (leader !== route.leader) route.leader = -1
      if (call.leader >= 0) return
      // Concurrent calls must not keep replacing a probe before a distant leader can reply to it.
      if (route.probe === undefined || rank === leader || nowMs >= route.probe.atMs + HEDGE_MS_MAX)
        route.probe = { session, index, rank, atMs: nowMs }
    }
    if (rank !== leader) return
    for (const route of this.routes.values()) {
      const { probe } = route
      if (probe?.index !== index || probe.session !== session) continue
      route.probe = undefined
      route.leader = leader
      route.ranks = RankSet.of(this.system.size, [leader])
      const isLate = nowMs >= probe.atMs + FOLLOWER_GAIN_MS
      // A distant leader is late every time, whereas a busy leader is late only occasionally.
      if (isLate && route.promptLeader !== leader) route.ranks.add(probe.rank)
      route.promptLeader = isLate ? -1 : leader
    }
  }

  /** Deletes the routes to a leader that is unreachable or has failed to complete a call. */
  forget(rank: number): void {
    for (const route of this.routes.values()) if (route.leader === rank) route.leader = -1
  }

  /** A Byzantine leader could censor a call that the other nodes have not received. */
  private isRoutable({ multiparty, spec, targets, bodies, collector }: PendingCall): boolean {
    const { model, size } = this.system
    const isSameForAll = targets.ranks.length === size && bodies === undefined
    return (
      multiparty &&
      model === "crash" &&
      isSameForAll &&
      spec.hedgeMs !== 0 &&
      collector!.needed === 1
    )
  }
}
