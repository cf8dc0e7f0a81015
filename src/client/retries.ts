/**
 * Sends and retries the requests of a client's calls, and tracks which links are up.
 *
 * A link that breaks may lose requests and replies, so every pending request is resent when its
 * link reconnects. After a retryable error, the next attempt follows an exponential backoff with
 * jitter: a random delay from `retryMsMin` to a bound that doubles with each rejection, up to
 * `retryMsMax`.
 */

import { mark } from "../base/coverageMark.ts"
import { type ErrorCode, getExecutionStatus } from "../base/errorCode.ts"
import type { Limits } from "../base/limits.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { RankSet } from "../base/rankSet.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { Reply, Request } from "../wire/messages/message.ts"
import type { CallPorts, PeerStatus } from "./callTypes.ts"
import { LatencyTracker } from "./latencies.ts"
import { LeaderRouter } from "./leaderRouter.ts"
import {
  BACKING_OFF,
  DEFERRED,
  FAILED,
  type PendingCall,
  REPLIED,
  SENT,
  WAITING
} from "./pendingCall.ts"
import { DigestMatcher } from "./replyDigests.ts"

/**
 * To save bandwidth, a client may *designate* one node to send a large reply in full while the
 * other nodes send its digest. If that full reply is late or matches no digest, the node is not
 * designated again for this long. If no node can be designated, all nodes send full replies.
 */
export const DESIGNATION_COOLDOWN_MS = 10_000
/**
 * The age at which a latency estimate is stale, so that the next hedged call includes its node. It
 * is also the time after which the client stops timing a request that has received no reply.
 */
export const LATENCY_STALE_MS = 10_000

export class RequestSender {
  private readonly members: ReadonlyArray<NodeId>
  readonly latencies: LatencyTracker
  readonly router: LeaderRouter
  private readonly limits: Limits
  private readonly ports: CallPorts
  private readonly byzantine: boolean
  /** Whether each node's link is up, by rank. */
  private readonly up: Array<boolean>
  /** The reason why each node's link is down, by rank. */
  private readonly downReasons: Array<string>
  /** The time at which each node may be designated again, by rank. */
  private readonly cooldownEndsMs: Array<number>
  /** The errors of the links that were rejected permanently, by rank. */
  private readonly rejections = new Map<
    number,
    { readonly code: ErrorCode; readonly detail: string }
  >()

  constructor(system: QuorumSystem, limits: Limits, ports: CallPorts) {
    this.latencies = new LatencyTracker(system.size, LATENCY_STALE_MS)
    this.router = new LeaderRouter(system)
    this.members = system.members
    this.limits = limits
    this.ports = ports
    this.byzantine = system.model === "byzantine"
    this.up = new Array<boolean>(system.size).fill(false)
    this.cooldownEndsMs = new Array<number>(system.size).fill(0)
    this.downReasons = new Array<string>(system.size).fill("not connected yet")
  }

  linkUp(rank: number): void {
    this.up[rank] = true
    this.latencies.linkUp(rank)
    this.rejections.delete(rank)
  }

  linkDown(rank: number, reason: string): void {
    this.up[rank] = false
    this.router.forget(rank)
    this.downReasons[rank] = reason
    this.rejections.delete(rank)
  }

  linkRejected(rank: number, code: ErrorCode, detail: string): void {
    this.linkDown(rank, `${code}: ${detail}`)
    this.rejections.set(rank, { code, detail })
  }

  /** Returns the ranks of the targets that may still reply. */
  getViableTargets(call: PendingCall): RankSet {
    const pending = call.pendingSet()
    if (this.rejections.size === 0) return pending
    const viable = pending.clone()
    for (const rank of this.rejections.keys()) viable.remove(rank)
    return viable
  }

  /** Fails the call on the pending targets whose links were rejected. */
  failRejectedTargets(call: PendingCall): void {
    for (const [slot, rank] of call.targets.ranks.entries()) {
      const rejection = this.rejections.get(rank)
      if (rejection === undefined || call.states[slot]! >= REPLIED) continue
      call.recordAttempt(slot, call.ranAt(slot))
      call.end(slot, FAILED)
      call.recordFailure(slot, rejection.code, rejection.detail)
    }
  }

  isUp(rank: number): boolean {
    return this.up[rank]!
  }

  nodes(): ReadonlyArray<PeerStatus> {
    const ranks = this.latencies.sortByLatency(this.members.map((_, rank) => rank))
    const isUp = (rank: number) => this.up[rank]!
    return [...ranks.filter(isUp), ...ranks.filter((rank) => !isUp(rank))].map((rank) => {
      const latencyMs = this.latencies.get(rank)
      return {
        node: this.members[rank]!,
        isUp: isUp(rank),
        ...(!isUp(rank) && { detail: this.downReasons[rank]! }),
        ...(latencyMs !== undefined && { latencyMs })
      }
    })
  }

  /** Returns true if at least one target is connected. */
  isReachable(call: PendingCall): boolean {
    for (const rank of call.targets.ranks) if (this.up[rank]) return true
    return false
  }

  /** Sends a multiparty or one-way call to the waiting targets whose links are up. */
  sendAll(call: PendingCall, nowMs: number): void {
    const { ranks } = call.targets
    let shared: Request | undefined
    for (let slot = 0; slot < ranks.length; slot++) {
      if (call.states[slot] !== WAITING || !this.up[ranks[slot]!]) continue
      if (call.oneWay || call.bodies !== undefined) this.send(call, slot, nowMs)
      else {
        shared ??= this.makeRequest(call, slot, nowMs)
        this.sendRequest(call, slot, shared, nowMs)
      }
      if (call.isDone) return
    }
  }

  /** Sends a call to one target, or leaves the target waiting if its link is down. */
  send(call: PendingCall, slot: number, nowMs: number): void {
    if (!this.up[call.targets.ranks[slot]!]) call.states[slot] = WAITING
    else if (call.oneWay) this.sendOneWay(call, slot)
    else this.sendRequest(call, slot, this.makeRequest(call, slot, nowMs), nowMs)
  }

  /** Sends a call again, recording that an attempt that is still in flight may have executed. */
  resend(call: PendingCall, slot: number, nowMs: number): void {
    if (call.states[slot] === SENT) {
      call.markRetried(slot)
      call.recordAttempt(slot, "maybe")
    }
    this.send(call, slot, nowMs)
  }

  /** Chooses the node that sends its reply in full. The choice rotates to spread the load. */
  designate(call: PendingCall, nowMs: number): void {
    // A hedged call is meant to avoid waiting for any particular node. With digests, the call could
    // not complete until the designated node had replied.
    if (call.spec.hedgeMs !== undefined || call.leader >= 0) return
    const { nodes, ranks } = call.targets
    for (let i = 0; i < nodes.length; i++) {
      const slot = (call.id + i) % nodes.length
      const rank = ranks[slot]!
      if (!this.up[rank] || this.cooldownEndsMs[rank]! > nowMs || call.states[slot] !== WAITING)
        continue
      call.designated = nodes[slot]
      call.digests = new DigestMatcher()
      return
    }
  }

  /**
   * Gives up on the designated node, and resends the request so that all nodes reply in full. It
   * sends nothing if every digest has been matched with a full reply in the meantime.
   */
  requestFullReplies(call: PendingCall, nowMs: number): void {
    call.fullRepliesAtMs = Number.POSITIVE_INFINITY
    if (call.digests!.waiting.size === 0) return
    mark("full replies requested from all nodes")
    const designated = call.targets.nodes.indexOf(call.designated!)
    this.cooldownEndsMs[call.targets.ranks[designated]!] = nowMs + DESIGNATION_COOLDOWN_MS
    call.designated = undefined
    for (let slot = 0; slot < call.states.length && !call.isDone; slot++) {
      if (call.states[slot] === SENT) this.resend(call, slot, nowMs)
    }
  }

  /** Notifies the targets with a request in flight that the client has stopped waiting. */
  cancel(call: PendingCall): void {
    const { nodes, ranks } = call.targets
    for (let slot = 0; slot < ranks.length; slot++) {
      if (call.states[slot] !== SENT || !this.up[ranks[slot]!]) continue
      const session = call.sessions[slot]!.key
      this.ports.send(nodes[slot]!, { kind: "cancel", session, index: call.indexes[slot]! })
    }
  }

  /** Schedules the next attempt after a retryable error. */
  startBackoff(call: PendingCall, slot: number, reply: Reply, nowMs: number): void {
    const to = reply.code === "redirect" ? reply.node : undefined
    const detail = to === undefined ? reply.detail : `redirected to node ${to}`
    const failure = call.recordFailure(slot, reply.code!, detail)
    this.recordError(call, slot, reply.code!)
    const { retryMsMin, retryMsMax } = this.limits
    const delayMsMax = Math.min(retryMsMax, retryMsMin * 2 ** ++failure.tries)
    failure.retryMs = nowMs + retryMsMin + this.ports.random(delayMsMax - retryMsMin + 1)
    call.states[slot] = BACKING_OFF
  }

  /**
   * Records whether an attempt that ended with `code` was executed. In a Byzantine group, a
   * rejection never proves that the call had no effect, because a faulty node could reject the
   * request and still forward it to its peers.
   */
  recordError(call: PendingCall, slot: number, code: ErrorCode): void {
    const ran = getExecutionStatus(code)
    call.recordAttempt(slot, ran === "no" && this.byzantine ? "maybe" : ran)
  }

  /** Skips the backoff of a target to which a different node has redirected the call. */
  retryNow(call: PendingCall, slot: number, nowMs: number): void {
    const failure = call.failures?.[slot]
    if (call.states[slot] !== BACKING_OFF || failure!.retriedEarly) return
    mark("redirected to a node in backoff")
    failure!.retriedEarly = true
    call.markRetried(slot)
    this.send(call, slot, nowMs)
  }

  /** Sends the attempts that are due, and returns the time of the call's next timer. */
  sendDue(call: PendingCall, nowMs: number): number {
    if (call.fullRepliesAtMs <= nowMs) this.requestFullReplies(call, nowMs)
    let atMs = Math.min(call.deadlineAtMs, call.fullRepliesAtMs, call.hedgeAtMs)
    for (let slot = 0; slot < call.states.length && !call.isDone; slot++) {
      if (call.states[slot] !== BACKING_OFF) continue
      const failure = call.failures![slot]!
      if (failure.retryMs > nowMs) atMs = Math.min(atMs, failure.retryMs)
      else {
        failure.retriedEarly = false
        call.markRetried(slot)
        this.send(call, slot, nowMs)
      }
    }
    return atMs
  }

  /** Explains, for an error message, what a pending target is waiting for. */
  describeWait(call: PendingCall, slot: number, missingHellos: number): string {
    const rank = call.targets.ranks[slot]!
    if (!this.up[rank]) return `unreachable: ${this.downReasons[rank]}`
    if (call.states[slot] === SENT) return "awaiting reply"
    if (call.states[slot] === DEFERRED) {
      const first = call.multiparty ? "the leader" : "closer nodes"
      return `not sent: the hedged call tried ${first} first`
    }
    if (call.states[slot] === BACKING_OFF) return "waiting to retry"
    if (call.multiparty && missingHellos > 0) {
      const nodes = missingHellos === 1 ? "node" : "nodes"
      return `waiting for a quorum: ${missingHellos} more ${nodes} must connect`
    }
    return "not sent: queued behind earlier calls"
  }

  private sendRequest(call: PendingCall, slot: number, request: Request, nowMs: number): void {
    call.states[slot] = SENT
    // A multiparty call waits for other nodes and a long poll waits for an event, so their latency
    // does not reflect the target's speed.
    if (!call.multiparty && call.spec.isLongPoll !== true) {
      const { session, index } = request
      this.latencies.recordSent(call.targets.ranks[slot]!, session, index, nowMs)
    }
    if (this.ports.send(call.targets.nodes[slot]!, request)) return
    // `send` may have delivered a reply or ended the call synchronously.
    if (!call.isDone && call.states[slot] === SENT) call.states[slot] = WAITING
  }

  private sendOneWay(call: PendingCall, slot: number): void {
    const { method, metadata, identity } = call.spec
    const body = call.getBody(slot)
    const message = { kind: "oneWay", method, body, metadata, identity } as const
    if (this.ports.send(call.targets.nodes[slot]!, message)) call.end(slot, REPLIED)
  }

  private makeRequest(call: PendingCall, slot: number, nowMs: number): Request {
    const session = call.sessions[slot]!
    return {
      kind: "request",
      session: session.key,
      index: call.indexes[slot]!,
      ackedBelow: session.ackedBelow,
      method: call.spec.method,
      deadlineMs: call.spec.omitsDeadline === true ? 0 : Math.max(1, call.deadlineAtMs - nowMs),
      body: call.getBody(slot),
      // Set these fields even if they are undefined, so that all requests have the same shape. V8
      // would deoptimize the code that handles requests if it saw a second shape.
      designated: call.designated,
      trace: call.spec.trace,
      metadata: call.spec.metadata,
      caller: call.spec.caller,
      identity: call.spec.identity
    }
  }
}
