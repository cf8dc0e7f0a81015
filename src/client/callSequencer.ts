/**
 * Assigns each call the session and index by which nodes deduplicate it, and queues calls while no
 * session has capacity.
 *
 * Only a window of a session's calls may be pending at once. A node bounds its memory by evicting
 * old sessions, and then rejects every session that was opened at or before its expiry watermark.
 * Each node reports its watermark and its clock in its hello.
 *
 * There are three kinds of session:
 * - A group session carries multiparty calls. The nodes exchange messages about such a call, so it
 *   needs the same session and index on every node. The client opens a group session only after a
 *   quorum has reported watermarks, so that it can choose an opening time above all of them. In a
 *   non-durable group, it also waits briefly for the other members.
 * - Other calls use a separate session with each target, so that a node that is stuck or has
 *   evicted its sessions does not delay calls to other nodes (P14 in docs/concepts/guarantees.md).
 * - Long polls use their own per-node sessions. A long poll stays pending, which stops its
 *   session's window from advancing and would block ordinary calls in the same session.
 */

import { mark } from "../base/coverageMark.ts"
import type { Limits } from "../base/limits.ts"
import type { LaneKey } from "../wire/messages/laneKey.ts"
import type { CallTableOptions } from "./callTypes.ts"
import { type ClientSession, SessionPool } from "./clientSession.ts"
import { type PendingCall, SENT, WAITING } from "./pendingCall.ts"
import type { RequestSender } from "./retries.ts"
import { type PeerTimes, SessionClock } from "./sessionClock.ts"

/** The placeholder index of a call that is waiting in a queue. */
const QUEUED = -1

export class CallSequencer {
  private readonly nowMs: () => number
  private readonly wake: (atMs: number) => void
  private readonly limits: Limits
  private readonly sender: RequestSender
  private readonly sessionClock: SessionClock
  private readonly sessionsByKey = new Map<LaneKey, ClientSession<PendingCall>>()
  private readonly groupQueue: CallQueue
  /** The queues for ordinary calls, by rank. */
  private readonly nodeQueues: ReadonlyArray<CallQueue>
  /** The queues for long polls, by rank. */
  private readonly longPollQueues: ReadonlyArray<CallQueue>
  /** The last time that each node's watermark made the client retire a group session, by rank. */
  private readonly lastRetiredMs: Array<number>
  /** For each group session with pending calls, the indexes that ended without a result. */
  private readonly abandoned = new Map<ClientSession<PendingCall>, Set<number>>()
  /** The time at which a quorum of hellos was first complete. */
  private quorumSinceMs: number | undefined
  private closed = false

  /** @param wake requests a call to {@link tick} at `atMs` or earlier */
  constructor(options: CallTableOptions, sender: RequestSender, wake: (atMs: number) => void) {
    const { system, durable, limits, ports } = options
    const { clock } = ports
    const { nowMs } = clock
    this.nowMs = nowMs
    this.wake = wake
    this.limits = limits
    this.sender = sender
    const isUp = (rank: number) => sender.isUp(rank)
    this.sessionClock = new SessionClock({ system, durable, limits, clock, isUp })
    this.lastRetiredMs = new Array<number>(system.size).fill(Number.NEGATIVE_INFINITY)
    const pool = { limits, nowMs, key: ports.sessionKey, byKey: this.sessionsByKey }
    this.groupQueue = new CallQueue({ ...pool, opensMs: (call) => this.getGroupOpenMs(call) }, -1)
    const queueOf = (_: unknown, rank: number): CallQueue =>
      new CallQueue({ ...pool, opensMs: () => this.sessionClock.getNodeOpenMs(rank) }, rank)
    this.nodeQueues = system.members.map(queueOf)
    this.longPollQueues = system.members.map(queueOf)
  }

  session(key: LaneKey): ClientSession<PendingCall> | undefined {
    return this.sessionsByKey.get(key)
  }

  get missingHellos(): number {
    return this.sessionClock.missingHellos
  }

  size(): { readonly waiting: number; readonly sessions: number; readonly bytes: number } {
    const size = {
      waiting: this.groupQueue.waiting,
      sessions: this.sessionsByKey.size,
      bytes: this.groupQueue.bytes
    }
    for (const { waiting, bytes } of [...this.nodeQueues, ...this.longPollQueues]) {
      size.waiting += waiting
      size.bytes += bytes
    }
    return size
  }

  /** Records the clock and the expiry watermark that a node reported in its hello. */
  handleHello(rank: number, times: PeerTimes): void {
    this.sessionClock.handleHello(rank, times)
    if (this.missingHellos === 0) this.quorumSinceMs ??= this.nowMs()
    // The hello can advance cluster time, which may make another node's watermark plausible.
    for (const entry of this.sessionClock.watermarksMs.entries()) this.handleWatermark(...entry)
    // If the nodes restarted with their clocks set back, existing sessions now appear to have been
    // opened in the future. The nodes would reject their calls as `too_early`, so retire them.
    for (const queues of [this.nodeQueues, this.longPollQueues])
      queues[rank]!.retireAbove(this.sessionClock.getNodeOpenMs(rank))
    this.groupQueue.retireAbove(this.sessionClock.getGroupOpenMs())
  }

  /**
   * Retires the sessions that were opened at or below a node's expiry watermark. A retired session
   * accepts no new calls, so later calls use a new session.
   */
  handleWatermark(rank: number, watermarkMs: number): void {
    this.sessionClock.recordWatermark(rank, watermarkMs)
    this.nodeQueues[rank]!.retireAtOrBelow(watermarkMs)
    this.longPollQueues[rank]!.retireAtOrBelow(watermarkMs)
    if (!this.sessionClock.isPlausible(watermarkMs)) return mark("watermark too far ahead")
    // Limit the rate at which a faulty node can force the client to replace its group sessions.
    const nowMs = this.nowMs()
    if (nowMs < this.lastRetiredMs[rank]! + this.limits.retryMsMax)
      return mark("watermark raised too soon")
    if (this.groupQueue.retireAtOrBelow(watermarkMs)) this.lastRetiredMs[rank] = nowMs
  }

  /**
   * Sends or queues a call for the connected targets that have not been given the call yet.
   * {@link linkUp} handles each remaining target when it connects.
   */
  dispatch(call: PendingCall, nowMs: number): void {
    if (call.multiparty) {
      const index = call.indexes[0]!
      // A hedged call is dispatched twice: first to a few targets, and later to the rest. By the
      // second time, the call may already have an index or be queued for one.
      if (index > 0) this.sender.sendAll(call, nowMs)
      else if (index === 0 && this.sender.isReachable(call)) this.dispatchToGroup(call, nowMs)
      return
    }
    const { ranks } = call.targets
    for (let slot = 0; slot < ranks.length; slot++) {
      // A nonzero index means that the call was already sent or queued for this target.
      if (call.states[slot] !== WAITING || call.indexes[slot] !== 0) continue
      if (!this.sender.isUp(ranks[slot]!)) continue
      this.dispatchToNode(call, slot, nowMs)
      if (call.isDone) return
    }
  }

  /** Sends or resends a call to a target that has just connected. */
  linkUp(call: PendingCall, slot: number, nowMs: number): void {
    const state = call.states[slot]
    const index = call.indexes[slot]!
    if ((state !== WAITING && state !== SENT) || index === QUEUED) return
    if (index > 0) this.sender.resend(call, slot, nowMs)
    else if (call.multiparty) this.dispatchToGroup(call, nowMs)
    else this.dispatchToNode(call, slot, nowMs)
  }

  /**
   * Moves a call to a new session after a node has rejected it with `session_expired`, and returns
   * true. The node cannot deduplicate across sessions, so this is safe only if the rejected request
   * was the node's only chance to execute the call. Returns false for a call that was sent before,
   * and for a multiparty call, which may have reached the node through its peers.
   */
  renumber(call: PendingCall, slot: number, nowMs: number): boolean {
    if (call.multiparty || call.wasRetried(slot) || !call.sessions[slot]!.stale) return false
    mark("renumbered")
    this.queue(call, slot).release(call, slot)
    call.markRetried(slot)
    call.states[slot] = WAITING
    this.dispatchToNode(call, slot, nowMs)
    return true
  }

  /** Sends the queued calls that now fit in a group session or in a session with node `rank`. */
  flush(rank: number): void {
    this.flushQueue(this.groupQueue)
    this.flushQueue(this.nodeQueues[rank]!)
    this.flushQueue(this.longPollQueues[rank]!)
  }

  /** Sends the calls that have waited long enough for the remaining hellos. */
  tick(): void {
    this.flushQueue(this.groupQueue)
    this.acknowledgeAbandoned()
  }

  /**
   * A node that is short of memory serves only the call that the client awaits first. It must
   * therefore learn that an earlier one was abandoned, even if no new request tells it.
   */
  private acknowledgeAbandoned(): void {
    for (const [session, indexes] of this.abandoned) {
      const { size } = indexes
      for (const index of indexes) if (index < session.ackedBelow) indexes.delete(index)
      if (indexes.size === size) continue
      if (indexes.size === 0) this.abandoned.delete(session)
      const call = session.at(session.ackedBelow)!
      for (const [slot, state] of call.states.entries())
        if (state === SENT && !call.isDone) this.sender.resend(call, slot, this.nowMs())
    }
  }

  /** Frees a call's index in its session with a node that has sent its final reply. */
  releaseTarget(call: PendingCall, slot: number): void {
    if (!call.multiparty) this.queue(call, slot).release(call, slot)
  }

  /** Frees all indexes of a call that has ended, and sends the queued calls that now fit. */
  release(call: PendingCall, hasResult = false): void {
    if (call.multiparty) {
      const session = call.sessions[0]
      this.groupQueue.release(call, 0)
      if (session !== undefined) this.trackAbandoned(session, hasResult ? 0 : call.indexes[0]!)
      return this.flushQueue(this.groupQueue)
    }
    const { ranks } = call.targets
    const queues = this.queues(call)
    for (let slot = 0; slot < ranks.length; slot++) queues[ranks[slot]!]!.release(call, slot)
    for (const rank of ranks) this.flushQueue(queues[rank]!)
  }

  /** Waits before it acknowledges, because calls often time out or are interrupted together. */
  private trackAbandoned(session: ClientSession<PendingCall>, index: number): void {
    const indexes = this.abandoned.get(session)
    if (index === 0 && indexes === undefined) return
    if (session.open === 0) return void this.abandoned.delete(session)
    if (index > 0) this.abandoned.set(session, (indexes ?? new Set<number>()).add(index))
    this.wake(this.nowMs() + this.limits.retryMsMin)
  }

  /** Retires all sessions. Each session is deleted when its last call ends. */
  close(): void {
    this.closed = true
    this.groupQueue.retireAtOrBelow(Number.POSITIVE_INFINITY)
    for (const queue of [...this.nodeQueues, ...this.longPollQueues])
      queue.retireAtOrBelow(Number.POSITIVE_INFINITY)
  }

  /**
   * Returns the opening time of a group session for `call`, or `undefined` if the call must wait.
   *
   * Missing hellos are worth a short wait. With all of them, the opening time does not depend on
   * whether the members' clocks agree, and is not dated ahead needlessly, which delays eviction.
   */
  private getGroupOpenMs(call: PendingCall): number | undefined {
    const { sessionClock, quorumSinceMs = 0 } = this
    const nowMs = this.nowMs()
    if (sessionClock.mayMissWatermark && sessionClock.missingHellos === 0) {
      const dueMs = Math.min(
        Math.max(call.startMs, quorumSinceMs) + 2 * this.limits.retryMsMin,
        Math.floor((call.startMs + call.deadlineAtMs) / 2)
      )
      if (nowMs < dueMs) return void this.wake(dueMs)
    }
    return sessionClock.getGroupOpenMs(nowMs - call.startMs)
  }

  private queues({ spec }: PendingCall): ReadonlyArray<CallQueue> {
    return spec.isLongPoll === true ? this.longPollQueues : this.nodeQueues
  }

  /** Returns a target's queue for a call that is not multiparty. */
  private queue(call: PendingCall, slot: number): CallQueue {
    return this.queues(call)[call.targets.ranks[slot]!]!
  }

  private dispatchToGroup(call: PendingCall, nowMs: number): void {
    const session = this.groupQueue.waiting === 0 ? this.groupQueue.findSession(call) : undefined
    if (session !== undefined) return this.sendToGroup(call, session, nowMs)
    call.indexes.fill(QUEUED)
    this.groupQueue.push(call)
  }

  private dispatchToNode(call: PendingCall, slot: number, nowMs: number): void {
    const queue = this.queue(call, slot)
    const session = queue.waiting === 0 ? queue.findSession(call) : undefined
    if (session !== undefined) return this.sendToNode(call, slot, session, nowMs)
    call.indexes[slot] = QUEUED
    queue.push(call)
  }

  private sendToGroup(call: PendingCall, session: ClientSession<PendingCall>, nowMs: number): void {
    if (call.spec.operations !== undefined) call.body = call.spec.body(call.targets.nodes[0]!)
    call.sessions.fill(session)
    call.indexes.fill(this.groupQueue.assignIndex(call, session))
    this.sender.sendAll(call, nowMs)
  }

  private sendToNode(
    call: PendingCall,
    slot: number,
    session: ClientSession<PendingCall>,
    nowMs: number
  ): void {
    call.sessions[slot] = session
    call.indexes[slot] = this.queue(call, slot).assignIndex(call, session)
    this.sender.send(call, slot, nowMs)
  }

  private flushQueue(queue: CallQueue): void {
    const { rank } = queue
    if (queue.waiting === 0 || this.closed || (rank >= 0 && !this.sender.isUp(rank))) return
    const nowMs = this.nowMs()
    for (;;) {
      const call = queue.first
      const session = call === undefined ? undefined : queue.findSession(call)
      if (call === undefined || session === undefined) return
      queue.shift()
      if (rank < 0) this.sendToGroup(call, session, nowMs)
      else this.sendToNode(call, call.targets.slot(rank), session, nowMs)
    }
  }
}

/** The sessions with one node or with the group, and the calls that are waiting to use them. */
class CallQueue extends SessionPool<PendingCall> {
  /** The node's rank, or -1 for the group's queue. */
  readonly rank: number
  /** The total size of the calls that hold an index in these sessions. */
  bytes = 0
  waiting = 0
  private readonly bytesMax: number
  /** What each further call in a bundle counts as, so that only a window of them is in flight. */
  private readonly partBytes: number
  /** The queued calls in order, starting at `head`. Calls that have ended are removed lazily. */
  private calls: Array<PendingCall> = []
  private head = 0

  constructor(options: ConstructorParameters<typeof SessionPool<PendingCall>>[0], rank: number) {
    super(options)
    this.rank = rank
    this.bytesMax = options.limits.linkQueueBytesMax / 4
    this.partBytes = Math.floor(this.bytesMax / options.limits.windowCalls)
  }

  /** A node charges for each call in a bundle, and later bundles would overtake one it refused. */
  private getBytes({ bytes, spec: { operations = 1 } }: PendingCall): number {
    return bytes + (operations - 1) * this.partBytes
  }

  /** Returns a session that can accept the call now, or `undefined` if the call must wait. */
  findSession(call: PendingCall): ClientSession<PendingCall> | undefined {
    if (this.bytes > 0 && this.bytes + this.getBytes(call) > this.bytesMax) return undefined
    return this.pick(call)
  }

  assignIndex(call: PendingCall, session: ClientSession<PendingCall>): number {
    this.bytes += this.getBytes(call)
    return session.add(call)
  }

  /** Frees the call's index, or stops counting the call as waiting if it is still queued. */
  release(call: PendingCall, slot: number): void {
    const session = call.sessions[slot]
    if (session !== undefined) {
      this.bytes -= this.getBytes(call)
      this.settle(session, call.indexes[slot]!)
      call.sessions[slot] = undefined
    } else if (call.indexes[slot] === QUEUED) this.dropWaiting()
  }

  push(call: PendingCall): void {
    this.calls.push(call)
    this.waiting++
  }

  get first(): PendingCall | undefined {
    while (this.calls[this.head]?.isDone) this.head++
    return this.calls[this.head]
  }

  shift(): void {
    this.head++
    this.dropWaiting()
  }

  /** Decrements `waiting`, and compacts the array in amortized O(1) time. */
  private dropWaiting(): void {
    this.waiting--
    if (this.waiting > 0 && this.calls.length < 2 * this.waiting + 64) return
    this.calls = this.calls.slice(this.head).filter((call) => !call.isDone)
    this.head = 0
  }
}
