/**
 * The client's call table: sends calls to their targets, hands each reply to the call's policy, and
 * ends the call.
 *
 * - A request goes to each target once its link is up. A further attempt follows a new link, which
 *   may have lost the first, or a back-off where the node refused the call for now (retries.ts).
 * - All attempts at a node have the same number and bytes, so that the node runs the call at most
 *   once.
 * - A call ends once: with the policy's answer, as soon as no answer is possible (P9), at its
 *   deadline, or by `cancel` or `close`. The table then keeps nothing of it (P10).
 *
 * Limits: `callsOpenMax` open calls. Per node: `windowCalls` sent calls a session, and bodies of
 * three quarters of `linkQueueBytesMax`, so that a new link can take them all at once.
 */
import { assert } from "../base/assert.ts"
import { type ErrorCode, mayRetry } from "../base/errorCode.ts"
import { errorText } from "../base/errorMessage.ts"
import type { Limits } from "../base/limits.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { NodeSet } from "../base/nodeSet.ts"
import { IndexTable } from "../base/ringMap.ts"
import type { System } from "../quorum/QuorumSystem.ts"
import type { Reply } from "../wire/messages/message.ts"
import { CallNumbering } from "./callNumbering.ts"
import {
  codeOf,
  forgotten,
  gotOf,
  hasEnded,
  mayHaveEnded,
  outcomesOf,
  refuse
} from "./callOutcome.ts"
import type { CallEnd, CallPorts, CallResult, CallSpec, NodeState } from "./callTypes.ts"
import { holdBack, needsOthers, release } from "./hedging.ts"
import {
  DISAGREED,
  FAILED,
  OpenCall,
  prepare,
  REPLIED,
  SENT,
  TargetsCache,
  WAITING
} from "./openCall.ts"
import type { Digests } from "./replyDigests.ts"
import { Attempts } from "./retries.ts"
import type { NodeTimes } from "./sessionTimes.ts"
import { Timers } from "./timerHeap.ts"

export class CallTable {
  readonly system: System
  readonly counters = {
    /** Replies to no open call, of no target, or after the target's final reply. */
    repliesDropped: 0,
    malformed: 0,
    refusedForNow: 0,
    overloaded: 0
  }
  private readonly limits: Limits
  private readonly ports: CallPorts
  private readonly attempts: Attempts
  private readonly numbering: CallNumbering
  /** By id: in the order of their start. */
  private readonly calls: IndexTable<OpenCall>
  private readonly timers = new Timers<OpenCall>()
  private readonly targets: TargetsCache
  private ids = 0
  /** The wake-up that was asked for, until it comes. */
  private wakeMs = Number.POSITIVE_INFINITY
  private closed = false

  constructor(options: { system: System; limits: Limits; ports: CallPorts }) {
    const { system, limits, ports } = options
    this.system = system
    this.targets = new TargetsCache(system)
    this.limits = limits
    this.calls = new IndexTable(limits.callsOpenMax)
    this.ports = ports
    this.attempts = new Attempts(system, limits, ports)
    this.numbering = new CallNumbering(system, limits, ports, this.attempts)
  }

  /** The link to `node` is open, for the first time or again. */
  linkUp(node: NodeId, hello: NodeTimes): void {
    const rank = this.system.rank(node)
    if (rank < 0 || this.closed) return
    this.attempts.linkUp(rank)
    this.numbering.hello(rank, hello)
    const nowMs = this.ports.clock.nowMs()
    for (const call of this.calls.values()) {
      const slot = call.targets.slot(rank)
      if (call.over || slot < 0) continue
      if (!call.oneWay) this.numbering.linkUp(call, slot, nowMs)
      else if (call.states[slot] === WAITING) {
        this.attempts.send(call, slot, nowMs)
        this.checkOneWay(call)
      }
    }
    this.numbering.pump(rank)
  }

  /** The link to `node` broke or cannot be opened. `why`: for people, e.g. "connection refused". */
  linkDown(node: NodeId, why: string): void {
    const rank = this.system.rank(node)
    if (rank < 0 || this.closed) return
    this.attempts.linkDown(rank, why)
    for (const call of this.calls.values()) if (!call.over) this.hedge(call)
  }

  /**
   * One side refuses the link to `node`, until an operator changes a file. A call that only such
   * nodes could answer fails now.
   */
  linkRefused(node: NodeId, code: ErrorCode, detail: string): void {
    const rank = this.system.rank(node)
    if (rank < 0 || this.closed) return
    this.attempts.linkRefused(rank, code, detail)
    for (const call of this.calls.values()) {
      if (!call.over && !call.oneWay && call.targets.set.has(rank)) this.stillPossible(call)
    }
  }

  /**
   * Ends calls that would wait for members that may never have begun the epoch, or have left.
   * Reads, and calls that no node has got, may run in the next epoch.
   * @param ended ranks of the members at which the epoch has ended
   */
  epochEnded(ended: NodeSet): void {
    const { quorum, oneCorrect, members } = this.system
    for (const call of this.calls.values()) {
      if (call.over || call.oneWay) continue
      const { readOnly, targets } = call.spec
      const isRead = readOnly === true && !call.multiparty
      const mayMove = targets === members && (isRead || call.hasRunNowhere)
      if (mayMove && oneCorrect.has(ended)) this.fail(call, "epoch_ended")
      else if (call.multiparty && quorum.has(ended)) {
        this.attempts.giveUp(call)
        // Where it has run, nobody is left who could tell how it went on.
        this.fail(call, hasEnded(call, this.system) ? "epoch_ended" : "outcome_unknown")
      }
    }
  }

  /**
   * Starts a call and returns its id, or 0 after it has failed within `start`. Asserts that the
   * targets are members and that the call is no phase.
   */
  start<R, A>(typed: CallSpec<R, A>): number {
    // The table never looks into replies and answers.
    const spec = typed as unknown as CallSpec<unknown, unknown>
    assert(spec.call !== "phase", "clients do not call phases")
    const targets = this.targets.of(spec.targets)
    const { callTimeoutMsMax, callsOpenMax } = this.limits
    if (this.closed) return refuse(spec, targets, "cancelled", "the client is closed")
    if (this.calls.size >= callsOpenMax) {
      this.counters.overloaded++
      return refuse(spec, targets, "overloaded", `${callsOpenMax} calls are open`)
    }
    if (!(spec.deadlineMs > 0 && spec.deadlineMs <= callTimeoutMsMax)) {
      const range = `a deadline is more than 0 and at most ${callTimeoutMsMax} ms`
      return refuse(spec, targets, "invalid", range)
    }
    const nowMs = this.ports.clock.nowMs()
    const call = new OpenCall(++this.ids, spec, targets, nowMs + Math.ceil(spec.deadlineMs))
    call.started = this.ports.watch?.started(call.id, spec) ?? 0
    try {
      prepare(call, this.system, this.limits.bodyBytesMax)
      holdBack(call, this.attempts, nowMs)
    } catch (error) {
      return refuse(spec, targets, "internal", errorText(error))
    }
    if (call.count?.alike === true && spec.each === undefined) this.attempts.designate(call, nowMs)
    this.calls.set(call.id, call)
    this.timers.add(call)
    if (call.oneWay) {
      if (!call.states.includes(FAILED)) this.attempts.sendAll(call, nowMs)
      this.checkOneWay(call)
    } else if (this.stillPossible(call)) this.numbering.place(call, nowMs)
    this.arm()
    return call.id
  }

  /** Ends an open call without a result, and tells its nodes. */
  cancel(id: number): void {
    const call = this.calls.get(id)
    if (call === undefined) return
    this.end(call, "interrupted")
    this.attempts.cancel(call)
    this.numbering.leave(call)
  }

  onReply(node: NodeId, reply: Reply): void {
    const rank = this.system.rank(node)
    this.attempts.latencies.replied(rank, reply, this.ports.clock.nowMs)
    const session = this.numbering.session(reply.session)
    const call = session?.at(reply.index)
    const slot = call === undefined ? -1 : call.targets.slot(rank)
    if (call === undefined || slot < 0 || call.sessions[slot] !== session) this.drop()
    else if (call.states[slot]! >= REPLIED) this.drop()
    else if (reply.code !== undefined) this.onReplyTo(call, slot, reply)
    else if (call.digests !== undefined) this.onAnswer(call, call.digests, slot, reply)
    else if (reply.node === undefined) this.onReplyTo(call, slot, reply)
    else this.drop()
  }

  /** Counts an answer of a call in which nodes may send digests. */
  private onAnswer(call: OpenCall, digests: Digests, slot: number, reply: Reply): void {
    for (const [at, answer] of digests.match(slot, reply)) {
      if (!call.over && call.states[at]! < REPLIED) this.onReplyTo(call, at, answer)
    }
    if (call.over || call.designated === undefined || digests.waiting.size === 0) return
    const nowMs = this.ports.clock.nowMs()
    if (digests.waiting.size === call.pending) return this.attempts.askWhole(call, nowMs)
    if (call.wholeMs === Number.POSITIVE_INFINITY) call.wholeMs = nowMs + this.limits.retryMsMin
    if (call.wholeMs >= call.atMs) return
    this.timers.move(call, call.wholeMs)
    this.arm()
  }

  private onReplyTo(call: OpenCall, slot: number, reply: Reply): void {
    const { code } = reply
    if (reply.tentative) return this.tentative(call, slot, reply.body)
    if (code === undefined) this.answered(call, slot, reply)
    else if (!mayRetry(code)) this.failedAt(call, slot, code, reply)
    else if (call.states[slot] === SENT) this.refusedForNow(call, slot, reply)
    else return this.drop()
    if (!call.over) this.hedge(call)
    if (!call.over) this.numbering.pump(call.targets.ranks[slot]!)
  }

  /** Handles what is due: {@link CallPorts.wake} asks for it. */
  tick(): void {
    this.wakeMs = Number.POSITIVE_INFINITY
    const nowMs = this.ports.clock.nowMs()
    for (;;) {
      const call = this.timers.first
      if (call === undefined || call.atMs > nowMs) break
      if (call.dueMs <= nowMs) {
        const unknown = call.multiparty && codeOf(call, this.system) === "outcome_unknown"
        this.fail(call, unknown ? "outcome_unknown" : "deadline_exceeded")
      } else if (call.othersMs <= nowMs) this.askOthers(call, nowMs)
      else {
        const atMs = this.attempts.sendDue(call, nowMs)
        if (!call.over) this.timers.move(call, atMs)
      }
    }
    this.arm()
  }

  /** Fails all open calls with `cancelled`, and every later one. */
  close(): void {
    this.closed = true
    this.numbering.close()
    for (const call of this.calls.values()) {
      if (!call.over) this.fail(call, "cancelled", "the client is closed")
    }
  }

  /** See {@link CallPort.nodes}. */
  nodes(): ReadonlyArray<NodeState> {
    return this.attempts.nodes()
  }

  /** Entries of each part of the table. */
  size(): Record<string, number> {
    return { calls: this.calls.size, timers: this.timers.count, ...this.numbering.size() }
  }

  // ------------------------------------------------------------ replies

  private drop(): void {
    this.counters.repliesDropped++
  }

  private answered(call: OpenCall, slot: number, { body, metadata }: Reply): void {
    const { spec } = call
    const count = call.count!
    const node = call.targets.nodes[slot]!
    let reply: unknown
    try {
      reply = spec.decode(body)
    } catch (error) {
      this.counters.malformed++
      return this.failed(call, slot, "malformed", errorText(error))
    }
    call.end(slot, REPLIED)
    if (call.multiparty && call.othersMs < Number.POSITIVE_INFINITY)
      this.attempts.front.answered(call.id)
    this.numbering.answered(call, slot)
    let found: { readonly answer: unknown } | undefined
    try {
      spec.each?.(node, reply, metadata)
      if (call.over) return
      found = count.on(node, reply)
      if (found === undefined) {
        const got = count.got()
        if (got <= call.got) call.states[slot] = DISAGREED
        call.got = got
      }
    } catch (error) {
      return this.fail(call, "internal", `the policy threw: ${errorText(error)}`)
    }
    if (found === undefined) this.stillPossible(call)
    else this.finish(call, { ok: true, answer: found.answer })
  }

  /** Counts a reply that the node will replace: the state of the target stays. */
  private tentative(call: OpenCall, slot: number, body: Uint8Array): void {
    const { count, spec } = call
    if (count?.tentative === undefined) return this.drop()
    let reply: unknown
    try {
      reply = spec.decode(body)
    } catch {
      this.counters.malformed++
      return
    }
    let found: { readonly answer: unknown } | undefined
    try {
      found = count.tentative(call.targets.nodes[slot]!, reply)
    } catch (error) {
      return this.fail(call, "internal", `the policy threw: ${errorText(error)}`)
    }
    if (found !== undefined) this.finish(call, { ok: true, answer: found.answer })
  }

  private refusedForNow(call: OpenCall, slot: number, reply: Reply): void {
    this.counters.refusedForNow++
    const nowMs = this.ports.clock.nowMs()
    this.attempts.refused(call, slot, reply, nowMs)
    const { retryMs } = call.troubles![slot]!
    if (retryMs < call.atMs) this.timers.move(call, retryMs)
    if (reply.code === "redirect" && reply.node !== undefined) {
      const named = call.targets.slot(this.system.rank(reply.node))
      if (named >= 0 && named !== slot) this.attempts.hasten(call, named, nowMs)
    }
    this.arm()
  }

  private failedAt(call: OpenCall, slot: number, code: ErrorCode, reply: Reply): void {
    if (code === "session_expired") {
      this.numbering.expired(call.targets.ranks[slot]!, reply.expiryWatermarkMs ?? 0)
      if (this.numbering.renumber(call, slot, this.ports.clock.nowMs())) return
    }
    this.failed(call, slot, code, reply.detail)
  }

  private failed(call: OpenCall, slot: number, code: ErrorCode, detail: string | undefined): void {
    call.end(slot, FAILED)
    this.numbering.answered(call, slot)
    call.trouble(slot, code, detail)
    this.attempts.ended(call, slot, code)
    try {
      call.spec.failed?.(call.targets.nodes[slot]!, code, detail)
    } catch (error) {
      return this.fail(call, "internal", `the observer threw: ${errorText(error)}`)
    }
    if (call.over || !this.stillPossible(call)) return
    // Do not wait for a node that is down.
    if (code === "epoch_ended" && hasEnded(call, this.system)) return this.fail(call, code)
    if (code !== "session_expired" || !call.multiparty) return
    // The nodes that still know the session are no quorum.
    const expired = forgotten(call, this.system)
    if (expired === undefined || this.system.quorum.has(expired.complement())) return
    this.fail(call, "outcome_unknown")
  }

  /** Fails the call once no answer is possible (P9). */
  private stillPossible(call: OpenCall): boolean {
    const hopeful = this.attempts.hopeful(call)
    try {
      if (call.count!.possible(hopeful)) return true
    } catch (error) {
      this.fail(call, "internal", `the policy threw: ${errorText(error)}`)
      return false
    }
    this.attempts.giveUp(call)
    if (mayHaveEnded(call, this.system, hopeful)) return true
    this.fail(call, codeOf(call, this.system))
    return false
  }

  /** Asks the nodes that are held back, if the others cannot give an answer alone. */
  private hedge(call: OpenCall): void {
    if (needsOthers(call, this.attempts)) this.askOthers(call, this.ports.clock.nowMs())
  }

  private askOthers(call: OpenCall, nowMs: number): void {
    release(call, this.attempts, nowMs)
    this.numbering.place(call, nowMs)
  }

  private checkOneWay(call: OpenCall): void {
    if (call.over) return
    if (call.states.includes(FAILED)) this.fail(call, codeOf(call, this.system))
    else if (call.pending === 0) this.finish(call, { ok: true, answer: undefined })
  }

  // ------------------------------------------------------------ the life of a call

  /** Removes a call from the table. */
  private end(call: OpenCall, code: CallEnd): void {
    assert(!call.over, "a call ends once")
    call.over = true
    this.ports.watch?.ended(call.id, call.spec, call.started, code)
    this.calls.delete(call.id)
    this.timers.remove(call)
  }

  private finish(call: OpenCall, result: CallResult<unknown>): void {
    this.end(call, "ok")
    this.numbering.leave(call)
    call.spec.done(result)
  }

  private fail(call: OpenCall, code: ErrorCode, detail?: string): void {
    const hellos = this.numbering.missingHellos
    const outcomes = outcomesOf(call, (it, slot) => this.attempts.waitsFor(it, slot, hellos))
    const result = { ok: false, code, ...gotOf(call), outcomes } as const
    this.end(call, code)
    // The request carried the deadline: the nodes end the call by themselves.
    if (code !== "deadline_exceeded") this.attempts.cancel(call)
    this.numbering.leave(call)
    call.spec.done(detail === undefined ? result : { ...result, detail })
  }

  private arm(): void {
    const first = this.timers.first
    if (first === undefined || first.atMs >= this.wakeMs) return
    this.wakeMs = first.atMs
    this.ports.wake(first.atMs)
  }
}
