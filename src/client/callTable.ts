/**
 * The client's call table, which holds the pending calls. It sends each call to its targets, and
 * passes their replies to the call's policy.
 *
 * The table is a synchronous state machine. src/runtime/client feeds it replies, timer ticks and
 * changes to its links, and performs its I/O through `CallPorts`.
 *
 * Start reading src/client here. A call passes through these modules:
 * 1. pendingCall.ts holds the call's state on each target, in arrays that are indexed by slot.
 *    timerHeap.ts orders the calls' timers.
 * 2. hedging.ts may defer some targets, based on latencies.ts or leaderRouter.ts.
 * 3. callSequencer.ts assigns the call an index in a session (clientSession.ts). sessionClock.ts
 *    chooses the opening times of sessions, and clientKey.ts derives their keys and signs requests.
 * 4. retries.ts sends the request. It resends after a reconnection, because the old link may have
 *    lost the request or reply, and after a backoff if the node returned a retryable error.
 * 5. replyDigests.ts resolves replies that contain only a digest, before the policy counts them.
 * 6. callOutcome.ts diagnoses the call if it fails.
 *
 * A table serves one epoch. clientEpochs.ts moves calls between tables when the membership changes.
 * Above it, bundler.ts combines concurrent writes, and effect/ exposes calls as Effects.
 *
 * Invariants (P9 and P10 refer to docs/concepts/guarantees.md):
 * - All attempts that a node could execute have the same session, index and body, so the node
 *   executes the call at most once.
 * - A call ends exactly once: with the policy's result, as soon as the policy cannot be satisfied
 *   (P9), at its deadline, or through `cancel` or `close`. The table then retains nothing (P10).
 * - A multiparty call never overtakes a routed call on its way to a node that may lead next.
 * - At most `callsOpenMax` calls are pending, and at most `windowCalls` per session are in flight.
 * - The requests in flight to one node fit in three quarters of `linkQueueBytesMax`. After a
 *   reconnection, the table can thus resend all of them without overflowing the new link's queue.
 */
import { assert } from "../base/assert.ts"
import { mark } from "../base/coverageMark.ts"
import { type ErrorCode, isRetryable } from "../base/errorCode.ts"
import { getErrorMessage } from "../base/errorMessage.ts"
import { Fifo } from "../base/fifo.ts"
import type { Limits } from "../base/limits.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { RankSet } from "../base/rankSet.ts"
import { RingMap } from "../base/ringMap.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { TentativePosition } from "../quorum/Vote.ts"
import { CALL_TIMEOUT_MS_MAX, type Reply } from "../wire/messages/message.ts"
import {
  describeMissingQuorum,
  findEvicted,
  getErrorCode,
  getOutcomes,
  getProgress,
  hasEpochEnded,
  mayEpochHaveEnded,
  rejectCall,
  rejectExcessCall,
  selectFailure
} from "./callOutcome.ts"
import { CallSequencer } from "./callSequencer.ts"
import type {
  CallPorts,
  CallResult,
  CallSpec,
  CallStatus,
  CallTableOptions,
  Failure,
  PeerStatus
} from "./callTypes.ts"
import { deferHedgedTargets, hasSameRoute, releaseHedgedTargets, shouldHedge } from "./hedging.ts"
import {
  DISAGREED,
  type EndListener,
  FAILED,
  PendingCall,
  prepareCall,
  REPLIED,
  SENT,
  TargetsCache,
  WAITING
} from "./pendingCall.ts"
import type { DigestMatcher } from "./replyDigests.ts"
import { RequestSender } from "./retries.ts"
import type { PeerTimes } from "./sessionClock.ts"
import { TimerHeap } from "./timerHeap.ts"

export class CallTable {
  readonly system: QuorumSystem
  readonly counters = {
    /** Replies that match no pending call or target, or that follow the target's final reply. */
    repliesDropped: 0,
    malformed: 0,
    retryableRejections: 0,
    resourceExhausted: 0
  }
  private readonly limits: Limits
  private readonly ports: CallPorts
  private readonly sender: RequestSender
  private readonly sequencer: CallSequencer
  /** The pending calls by ID. IDs increase in the order in which calls start. */
  private readonly calls: RingMap<PendingCall>
  /** The multiparty calls with deferred targets, oldest first. They all have the same route. */
  private readonly routed = new Fifo<PendingCall>()
  private readonly timers = new TimerHeap<PendingCall>()
  private readonly targets: TargetsCache
  private lastCallId = 0
  /** The time of the requested tick, or infinity if no request is outstanding. */
  private wakeMs = Number.POSITIVE_INFINITY
  private closed = false

  constructor(options: CallTableOptions) {
    const { system, limits, ports } = options
    this.system = system
    this.targets = new TargetsCache(system)
    this.limits = limits
    this.calls = new RingMap(limits.callsOpenMax)
    this.ports = ports
    this.sender = new RequestSender(system, limits, ports)
    this.sequencer = new CallSequencer(options, this.sender, (atMs) => this.wakeBy(atMs))
  }

  /** Handles a new link to `node` by sending every call that is waiting for that node. */
  linkUp(node: NodeId, hello: PeerTimes): void {
    const rank = this.system.rank(node)
    if (rank < 0 || this.closed) return
    this.sender.linkUp(rank)
    this.sequencer.handleHello(rank, hello)
    const nowMs = this.ports.clock.nowMs()
    for (const call of this.calls.values()) {
      const slot = call.targets.slot(rank)
      if (call.isDone || slot < 0) continue
      if (!call.oneWay) this.sequencer.linkUp(call, slot, nowMs)
      else if (call.states[slot] === WAITING) {
        this.sender.send(call, slot, nowMs)
        this.checkOneWay(call)
      }
    }
    this.sequencer.flush(rank)
  }

  /** Handles a lost link or a failed dial. `reason` appears in errors: "connection refused". */
  linkDown(node: NodeId, reason: string): void {
    const rank = this.system.rank(node)
    if (rank < 0 || this.closed) return
    this.sender.linkDown(rank, reason)
    for (const call of this.calls.values()) if (!call.isDone) this.hedge(call)
  }

  /**
   * Handles a link that either side has rejected for a reason that reconnecting cannot fix, such as
   * a configuration mismatch. Calls that cannot succeed without the rejected nodes fail at once.
   */
  linkRejected(node: NodeId, code: ErrorCode, detail: string): void {
    const rank = this.system.rank(node)
    if (rank < 0 || this.closed) return
    this.sender.linkRejected(rank, code, detail)
    for (const call of this.calls.values()) {
      if (!call.isDone && !call.oneWay && call.targets.set.has(rank)) this.checkCanSucceed(call)
      if (!call.isDone) this.hedge(call)
    }
  }

  /**
   * Handles the end of this table's epoch. Pending calls would otherwise wait until their deadline
   * for members that have left the group or never started the epoch. Reads, and calls that no node
   * has executed, fail with `epoch_ended` so that they can be retried in the next epoch.
   *
   * @param ended the members on which the epoch has ended
   */
  epochEnded(ended: RankSet): void {
    const { quorum, oneCorrect, members } = this.system
    for (const call of this.calls.values()) {
      if (call.isDone || call.oneWay) continue
      const { readOnly, targets } = call.spec
      const isRead = readOnly === true && !call.multiparty
      const mayChangeEpoch = targets === members && (isRead || call.isUnexecuted)
      if (mayChangeEpoch && oneCorrect.has(ended)) this.fail(call, "epoch_ended")
      else if (call.multiparty && quorum.has(ended)) {
        this.sender.failRejectedTargets(call)
        // Unless a quorum has rejected the call, it may have executed. Its result is then lost,
        // because a quorum of members has deleted the epoch and can no longer reply.
        this.fail(call, hasEpochEnded(call, this.system) ? "epoch_ended" : "outcome_unknown")
      }
    }
  }

  /**
   * Starts a call and returns its ID, or 0 if the call was rejected before it entered the table.
   * The targets must be members, and the method must not be a phase.
   *
   * @param onEnd replaces the spec's `done` callback for a call that has entered the table
   */
  start<R, A>(typedSpec: CallSpec<R, A>, onEnd?: EndListener<A>): number {
    // The cast is safe because replies and results are opaque to the table.
    const spec = typedSpec as unknown as CallSpec<unknown, unknown>
    assert(spec.call !== "phase", "a client cannot call a PHASE method")
    const targets = this.targets.get(spec.targets)
    if (this.closed) return rejectCall(spec, "canceled", "client is closed")
    if (this.calls.size >= this.limits.callsOpenMax) {
      this.counters.resourceExhausted++
      return rejectExcessCall(spec, this.limits)
    }
    if (!(spec.timeoutMs > 0 && spec.timeoutMs <= CALL_TIMEOUT_MS_MAX)) {
      const range =
        `invalid timeout ${spec.timeoutMs} ms: expected more than 0 ` +
        `and at most ${CALL_TIMEOUT_MS_MAX} ms`
      return rejectCall(spec, "invalid_argument", range)
    }
    const nowMs = this.ports.clock.nowMs()
    const call = new PendingCall(
      ++this.lastCallId,
      spec,
      targets,
      nowMs + Math.ceil(spec.timeoutMs)
    )
    call.onEnd = onEnd as EndListener<unknown> | undefined
    call.started = this.ports.watch?.started(call.id, spec) ?? 0
    try {
      prepareCall(call, this.system, this.limits.bodyBytesMax)
      deferHedgedTargets(call, this.sender, nowMs, this.routed.length)
    } catch (error) {
      this.ports.watch?.ended(call.id, spec, call.started, "internal")
      return rejectCall(spec, "internal", getErrorMessage(error))
    }
    if (call.collector?.expectsEqualReplies === true && spec.onReply === undefined)
      this.sender.designate(call, nowMs)
    if (call.multiparty) this.keepOrder(call, nowMs)
    this.calls.set(call.id, call)
    this.timers.add(call)
    if (call.oneWay) {
      if (!call.states.includes(FAILED)) this.sender.sendAll(call, nowMs)
      this.checkOneWay(call)
    } else if (this.checkCanSucceed(call)) this.sequencer.dispatch(call, nowMs)
    this.scheduleWake()
    return call.id
  }

  /**
   * Ends a pending call and notifies its targets. With a `code`, the call fails as it would at its
   * deadline. Otherwise its `done` callback is not called.
   */
  cancel(id: number, code?: "deadline_exceeded"): void {
    const call = this.calls.get(id)
    if (call === undefined) return
    if (code !== undefined) {
      this.sender.cancel(call)
      return this.timeOut(call)
    }
    mark("P10: a client interrupted a call")
    this.end(call, "interrupted")
    this.sender.cancel(call)
    this.sequencer.release(call)
  }

  onReply(node: NodeId, reply: Reply): void {
    const rank = this.system.rank(node)
    this.sender.latencies.recordReply(rank, reply, this.ports.clock.nowMs)
    const session = this.sequencer.session(reply.session)
    const call = session?.at(reply.index)
    if (reply.leader !== undefined && this.sender.isUp(rank))
      this.sender.router.recordReply(rank, reply, call, this.ports.clock.nowMs())
    const slot = call === undefined ? -1 : call.targets.slot(rank)
    if (call === undefined || slot < 0 || call.sessions[slot] !== session) this.drop()
    else if (call.states[slot]! >= REPLIED) this.drop()
    else if (reply.code !== undefined) this.handleTargetReply(call, slot, reply)
    else if (call.digests !== undefined) this.handleDigestReply(call, call.digests, slot, reply)
    else if (reply.node === undefined) this.handleTargetReply(call, slot, reply)
    else this.drop()
  }

  /**
   * Handles a reply to a call for which one designated node sends the full reply and the other
   * nodes may send only its digest. A digest counts once it matches a full reply. The client asks
   * all targets for full replies if a digest remains unmatched for `retryMsMin`, or if no full
   * reply can be expected: the designated node is down, or every pending target has sent a digest.
   */
  private handleDigestReply(
    call: PendingCall,
    digests: DigestMatcher,
    slot: number,
    reply: Reply
  ): void {
    for (const [matchedSlot, fullReply] of digests.match(slot, reply)) {
      if (!call.isDone && call.states[matchedSlot]! < REPLIED)
        this.handleTargetReply(call, matchedSlot, fullReply)
    }
    if (call.isDone || call.designated === undefined || digests.waiting.size === 0) return
    const nowMs = this.ports.clock.nowMs()
    const isDown = !this.sender.isUp(this.system.rank(call.designated))
    if (isDown || digests.waiting.size === call.pending)
      return this.sender.requestFullReplies(call, nowMs)
    if (call.fullRepliesAtMs === Number.POSITIVE_INFINITY)
      call.fullRepliesAtMs = nowMs + this.limits.retryMsMin
    if (call.fullRepliesAtMs >= call.atMs) return
    this.timers.reschedule(call, call.fullRepliesAtMs)
    this.scheduleWake()
  }

  private handleTargetReply(call: PendingCall, slot: number, reply: Reply): void {
    const { code, tentative } = reply
    if (tentative !== undefined) return this.handleTentative(call, slot, reply.body, tentative)
    if (code === undefined) this.handleSuccess(call, slot, reply)
    else if (!isRetryable(code)) this.handleFailure(call, slot, code, reply)
    else if (call.states[slot] === SENT) this.handleRetryable(call, slot, reply)
    else return this.drop()
    if (!call.isDone) this.hedge(call)
    if (!call.isDone) this.sequencer.flush(call.targets.ranks[slot]!)
  }

  /** Processes due deadlines, hedges and retries. {@link CallPorts.wake} schedules this call. */
  tick(): void {
    this.wakeMs = Number.POSITIVE_INFINITY
    const nowMs = this.ports.clock.nowMs()
    for (;;) {
      const call = this.timers.first
      if (call === undefined || call.atMs > nowMs) break
      if (call.deadlineAtMs <= nowMs) this.timeOut(call)
      else if (call.hedgeAtMs <= nowMs) this.sendHedged(call, nowMs)
      else {
        const atMs = this.sender.sendDue(call, nowMs)
        if (!call.isDone) this.timers.reschedule(call, atMs)
      }
    }
    this.sequencer.tick()
    this.scheduleWake()
  }

  /** Fails all pending and future calls with `canceled`. */
  close(): void {
    this.closed = true
    this.sequencer.close()
    for (const call of this.calls.values()) {
      if (!call.isDone) this.fail(call, "canceled", "client is closed")
    }
  }

  /** See {@link CallPort.nodes}. */
  nodes(): ReadonlyArray<PeerStatus> {
    return this.sender.nodes()
  }

  /** Returns the size of each internal collection. */
  size(): Record<string, number> {
    return { calls: this.calls.size, timers: this.timers.count, ...this.sequencer.size() }
  }

  // ------------------------------------------------------------ replies

  private drop(): void {
    this.counters.repliesDropped++
  }

  private handleSuccess(call: PendingCall, slot: number, { body, status }: Reply): void {
    const { spec } = call
    const collector = call.collector!
    const node = call.targets.nodes[slot]!
    let reply: unknown
    try {
      reply = spec.decode(body)
    } catch (error) {
      this.counters.malformed++
      return this.failTarget(call, slot, { code: "malformed", detail: getErrorMessage(error) })
    }
    call.end(slot, REPLIED)
    this.sequencer.releaseTarget(call, slot)
    let completion: { readonly result: unknown } | undefined
    try {
      spec.onReply?.(node, reply, status)
      if (call.isDone) return
      completion = collector.add(node, reply)
      if (completion === undefined) {
        const received = collector.received()
        if (received <= call.received) call.states[slot] = DISAGREED
        call.received = received
      }
    } catch (error) {
      return this.fail(call, "internal", `policy threw: ${getErrorMessage(error)}`)
    }
    if (completion === undefined) this.checkCanSucceed(call)
    else this.finish(call, { ok: true, value: completion.result })
  }

  /**
   * Passes a tentative (provisional) reply to the policy. The target stays pending until it sends
   * its final reply.
   */
  private handleTentative(
    call: PendingCall,
    slot: number,
    body: Uint8Array,
    position: TentativePosition
  ): void {
    const { collector, spec } = call
    if (collector?.addTentative === undefined) return this.drop()
    let reply: unknown
    try {
      reply = spec.decode(body)
    } catch {
      this.counters.malformed++
      return
    }
    let completion: { readonly result: unknown } | undefined
    try {
      completion = collector.addTentative(call.targets.nodes[slot]!, reply, position)
    } catch (error) {
      return this.fail(call, "internal", `policy threw: ${getErrorMessage(error)}`)
    }
    if (completion !== undefined) this.finish(call, { ok: true, value: completion.result })
  }

  private handleRetryable(call: PendingCall, slot: number, reply: Reply): void {
    this.counters.retryableRejections++
    const nowMs = this.ports.clock.nowMs()
    this.sender.startBackoff(call, slot, reply, nowMs)
    const { retryMs } = call.failures![slot]!
    if (retryMs < call.atMs) this.timers.reschedule(call, retryMs)
    if (reply.code === "redirect" && reply.node !== undefined) {
      const redirectSlot = call.targets.slot(this.system.rank(reply.node))
      if (redirectSlot >= 0 && redirectSlot !== slot)
        this.sender.retryNow(call, redirectSlot, nowMs)
    }
    this.scheduleWake()
  }

  private handleFailure(call: PendingCall, slot: number, code: ErrorCode, reply: Reply): void {
    if (code === "session_expired") {
      this.sequencer.handleWatermark(call.targets.ranks[slot]!, reply.expiryWatermarkMs ?? 0)
      if (this.sequencer.renumber(call, slot, this.ports.clock.nowMs())) return
    }
    const { detail, status } = reply
    this.failTarget(call, slot, { code, ...(detail && { detail }), ...(status && { status }) })
  }

  private failTarget(call: PendingCall, slot: number, failure: Failure): void {
    const { code, detail, status } = failure
    call.end(slot, FAILED)
    this.sequencer.releaseTarget(call, slot)
    call.recordFailure(slot, code, detail).status = status
    this.sender.recordError(call, slot, code)
    try {
      call.spec.onNodeFailure?.(call.targets.nodes[slot]!, failure)
    } catch (error) {
      return this.fail(call, "internal", `observer threw: ${getErrorMessage(error)}`)
    }
    if (call.isDone || !this.checkCanSucceed(call)) return
    // Once a quorum has rejected the call, it is safe to retry in the next epoch. Do not wait for
    // the remaining targets, which may be down.
    if (code === "epoch_ended" && hasEpochEnded(call, this.system)) return this.fail(call, code)
    if (code !== "session_expired" || !call.multiparty) return
    // The call cannot finish if the nodes that still have its session do not form a quorum.
    const expired = findEvicted(call, this.system)
    if (expired === undefined || this.system.quorum.has(expired.complement())) return
    this.fail(call, "outcome_unknown")
  }

  /** Fails the call and returns false if its policy can no longer be satisfied (P9). */
  private checkCanSucceed(call: PendingCall): boolean {
    const viable = this.sender.getViableTargets(call)
    try {
      if (call.collector!.canSucceed(viable)) return true
    } catch (error) {
      this.fail(call, "internal", `policy threw: ${getErrorMessage(error)}`)
      return false
    }
    this.sender.failRejectedTargets(call)
    if (mayEpochHaveEnded(call, this.system, viable)) return true
    mark("P9: a call could no longer succeed")
    this.fail(call, getErrorCode(call, this.system))
    return false
  }

  private timeOut(call: PendingCall): void {
    if (call.multiparty && getErrorCode(call, this.system) === "outcome_unknown")
      return this.fail(call, "outcome_unknown")
    const detail = describeMissingQuorum(call, this.system, (rank) => this.sender.isUp(rank))
    this.fail(call, "deadline_exceeded", detail)
  }

  /** Hedges early if the targets that were tried first can no longer satisfy the policy. */
  private hedge(call: PendingCall): void {
    if (shouldHedge(call, this.sender)) this.sendHedged(call, this.ports.clock.nowMs())
  }

  private keepOrder(call: PendingCall, nowMs: number): void {
    const oldest = this.routed.peek()
    if (oldest !== undefined && !hasSameRoute(oldest, call)) this.releaseRouted(nowMs)
    if (call.leader >= 0) this.routed.push(call)
  }

  private sendHedged(call: PendingCall, nowMs: number): void {
    if (!call.multiparty) return this.release(call, nowMs)
    mark("routed call hedged to all nodes")
    this.sender.router.forget(call.leader)
    this.releaseRouted(nowMs)
  }

  private releaseRouted(nowMs: number): void {
    for (let call = this.routed.shift(); call !== undefined; call = this.routed.shift())
      if (!call.isDone) this.release(call, nowMs)
  }

  private release(call: PendingCall, nowMs: number): void {
    releaseHedgedTargets(call, this.sender, nowMs)
    this.sequencer.dispatch(call, nowMs)
  }

  private checkOneWay(call: PendingCall): void {
    if (call.isDone) return
    if (call.states.includes(FAILED)) this.fail(call, getErrorCode(call, this.system))
    else if (call.pending === 0) this.finish(call, { ok: true, value: undefined })
  }

  // ------------------------------------------------------------ call lifecycle

  /** Removes a call from the table. */
  private end(call: PendingCall, code: CallStatus): void {
    assert(!call.isDone, "call has already ended")
    call.isDone = true
    this.ports.watch?.ended(call.id, call.spec, call.started, code)
    this.calls.delete(call.id)
    this.timers.remove(call)
    while (this.routed.peek()?.isDone === true) this.routed.shift()
  }

  private finish(call: PendingCall, result: CallResult<unknown>): void {
    this.end(call, "ok")
    this.sequencer.release(call, true)
    call.report(result)
  }

  private fail(call: PendingCall, code: ErrorCode, detail?: string): void {
    const missingHellos = this.sequencer.missingHellos
    const outcomes = getOutcomes(call, (failed, slot) =>
      this.sender.describeWait(failed, slot, missingHellos)
    )
    const failure = selectFailure(code, outcomes, this.system, call.multiparty)
    const result = { ok: false, ...failure, ...getProgress(call), outcomes } as const
    this.end(call, failure.code)
    // Requests carry the deadline, so the nodes need no cancellation after a timeout.
    if (code !== "deadline_exceeded" || call.spec.omitsDeadline === true) this.sender.cancel(call)
    this.sequencer.release(call)
    call.report(detail === undefined ? result : { ...result, detail })
  }

  private scheduleWake(): void {
    const first = this.timers.first
    if (first !== undefined) this.wakeBy(first.atMs)
  }

  private wakeBy(atMs: number): void {
    if (atMs >= this.wakeMs) return
    this.wakeMs = atMs
    this.ports.wake(atMs)
  }
}
