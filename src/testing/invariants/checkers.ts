/**
 * The checkers of a run. They see the logs of nodes, all messages, and the answers that clients
 * get. They share no code with the engine. Each checker has its own file in this folder. To add
 * one, write such a file, and call it here for the events that it needs.
 */
import { bytesEqual } from "../../base/bytes.ts"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { CallResult } from "../../client/callTypes.ts"
import type { FaultModel } from "../../quorum/FaultModel.ts"
import type { LogRecord } from "../../server/types/logRecord.ts"
import { decoded, type ProtocolSpec } from "../../server/types/protocol.ts"
import { isSession, type LaneKey, laneText } from "../../wire/messages/laneKey.ts"
import type { PeerMessage, Reply } from "../../wire/messages/message.ts"
import type { Endpoint } from "../simulator/network/simNetwork.ts"
import { AgreementChecker } from "./checkAgreement.ts"
import { boundsOf, overfull, worstGroupOf } from "./checkBounds.ts"
import { DeliveryChecker } from "./checkDeliveries.ts"
import { EpochChecker, type EpochOptions } from "./checkEpochs.ts"
import { seenOnce } from "./checkHandlers.ts"
import { OrderChecker } from "./checkOrder.ts"
import { PhaseMessageChecker } from "./checkPhaseMessages.ts"
import { type CallKey, callKey, callText } from "./checkResults.ts"
import { SessionChecker } from "./checkSessions.ts"
import { difference } from "./diff.ts"
import { failureOf, type SimCall } from "./simCall.ts"
import { sameTrust, type Trust } from "./trust.ts"

/** Promises that only some protocols make. */
export interface Promises {
  /**
   * If one correct node answers a call or decides an index, in the end all correct nodes do.
   * "decisions": only for indexes.
   */
  readonly totality: boolean | "decisions"
  /**
   * A node answers or decides only after a quorum of members has sent messages in the instance. Not
   * checked in a group with learners.
   */
  readonly quorums: boolean
}

export interface CheckersOptions {
  readonly spec: ProtocolSpec
  /** Nodes that are not Byzantine, and to which something is promised. */
  readonly correct: ReadonlyArray<NodeId>
  /** Default: all trust the same nodes. */
  readonly trust?: Trust
  /** Members outside the smallest quorum; default: as many as may fail. */
  readonly awayMax?: number
  readonly durable: boolean
  readonly members: number
  readonly model: FaultModel
  readonly promises: Promises
  readonly windowCalls: number
  /** The application's lane begins after this index. Default: 0. */
  readonly skipped?: number
  /** Default: that of `LIMITS`. */
  readonly sentLogBytesMax?: number
  /** True: votes may reach a member through others, and not from their author. */
  readonly voteTree?: boolean
  /** Runs an Effect that `apply` returned; returns any other value as it is. */
  readonly end?: (result: unknown) => unknown
  /** Absent if the members of the group never change. */
  readonly epoch?: EpochOptions
  /** Milliseconds since the run began. */
  readonly nowMs: () => number
}

export class Checkers {
  /** The first violation. */
  failure: string | undefined
  /** Durable records seen. */
  records = 0
  readonly options: CheckersOptions
  readonly calls: Array<SimCall> = []
  /** By class. A group without learners has one. */
  readonly agreements: ReadonlyArray<AgreementChecker>
  readonly messages: PhaseMessageChecker
  readonly deliveries: DeliveryChecker
  readonly order: OrderChecker
  readonly sessions: SessionChecker
  /** Nodes whose messages and logs are checked. */
  private readonly correct: Set<NodeId>
  /** Correct nodes that lost no memory. Every call reaches them in the end. */
  private readonly liveNodes: Array<NodeId>
  private readonly trust: Trust
  private readonly byKey = new Map<CallKey, SimCall>()
  /** The highest number of entries in each table, over all correct nodes. */
  readonly highest: { [table: string]: number } = {}
  private bounds: ReturnType<typeof boundsOf> | undefined
  private readonly epoch: EpochChecker | undefined
  /** The protocol has timers, and may write to its log for ever. */
  readonly restless: boolean
  /** The time since which no fault happens and no client waits. */
  endedMs = Number.POSITIVE_INFINITY
  /** Nodes that could not go on, each with its reason. */
  readonly stuck = new Map<NodeId, string>()
  /** When the epoch ended at a node, which then needs no later message. */
  readonly leftMs = new Map<NodeId, number>()
  /** Nodes that were away while the epoch ended. They get its state with the next one. */
  readonly away = new Set<NodeId>()

  constructor(options: CheckersOptions) {
    const { spec, correct, windowCalls, epoch, trust = sameTrust() } = options
    this.options = options
    this.restless = spec.stateful?.timers !== undefined
    this.correct = new Set(correct)
    this.liveNodes = [...correct]
    this.trust = trust
    const fail = (what: string): void => this.fail(what)
    this.epoch = epoch && new EpochChecker(fail, epoch)
    this.sessions = new SessionChecker(fail, windowCalls)
    this.agreements = trust.classes.map(
      (_, at) => new AgreementChecker(this, (end) => trust.classOf(end) === at)
    )
    this.deliveries = new DeliveryChecker(fail, options.durable)
    this.order = new OrderChecker(this)
    this.messages = new PhaseMessageChecker(this)
  }

  fail(what: string): void {
    this.failure ??= `at ${this.options.nowMs()} ms: ${what}`
  }

  /** No fault happens any more, and no client waits. */
  callsEnded(): void {
    this.endedMs = Math.min(this.endedMs, this.options.nowMs())
  }

  isCorrect(node: NodeId): boolean {
    return this.correct.has(node)
  }

  /** A node started without a log. It takes no part in sessions opened up to the watermark. */
  startedWithoutLog(node: NodeId, expiryWatermarkMs: number): void {
    if (this.liveNodes.includes(node)) this.sessions.began(node, expiryWatermarkMs)
  }

  /** Correct nodes that lost no memory. */
  get live(): ReadonlyArray<NodeId> {
    return this.liveNodes
  }

  /** Those that must finish everything in the end. */
  get served(): ReadonlyArray<NodeId> {
    return this.liveNodes.filter((node) => this.trust.isServed(node) && !this.away.has(node))
  }

  /** The checker for the class of a correct node, or of a client to which something is promised. */
  agreementOf(end: Endpoint): AgreementChecker {
    return this.agreements[this.trust.classOf(end)]!
  }

  booted(node: NodeId): void {
    this.messages.booted(node)
  }

  /**
   * A node lost its memory. Without durability every crash does that, and the node takes no part in
   * instances in which it may have sent messages. With durability the node has lost its disk, and
   * counts as faulty.
   */
  forgot(node: NodeId): void {
    const at = this.liveNodes.indexOf(node)
    if (at >= 0) this.liveNodes.splice(at, 1)
    this.sessions.forgot(node)
    if (this.options.durable) this.correct.delete(node)
  }

  /** Wraps the protocol of a node until its next restart. Checks all messages that handlers get. */
  wrap(spec: ProtocolSpec, node: NodeId): ProtocolSpec {
    if (!this.isCorrect(node)) return spec
    const checked = seenOnce((what) => this.fail(what), spec, node)
    return this.deliveries.wrap(this.checkApply(checked, node))
  }

  /** Checks that the state machine sees only durable decisions, because it may publish them. */
  private checkApply(spec: ProtocolSpec, node: NodeId): ProtocolSpec {
    const application = spec.stateful?.application
    if (application === undefined) return spec
    const apply: typeof application.apply = (state, command, context) => {
      if (!context.tentative && this.isCorrect(node)) {
        this.agreementOf(node).decisions.applied(node, command, context)
        this.quorum(node, context.lane, context.index)
      }
      return application.apply(state, command, context)
    }
    return { ...spec, stateful: { ...spec.stateful, application: { ...application, apply } } }
  }

  /** A message reached a node's engine. */
  received(node: NodeId, from: NodeId, message: PeerMessage): void {
    if (isAnswer(message)) return
    if (message.kind === "phase") this.messages.received(node, from, message)
    if (this.isCorrect(node) && this.isCorrect(from)) this.order.received(node, from, message)
  }

  /** Compares the sizes of a node's tables with their limits. */
  checkSizes(node: NodeId, size: { readonly [table: string]: number }, limits: Limits): void {
    const { members, spec } = this.options
    if (!this.isCorrect(node)) return
    this.bounds ??= boundsOf(limits, worstGroupOf(spec, members))
    const { highest } = this
    let isHigher = false
    for (const table in size) {
      const count = size[table]!
      if (count <= (highest[table] ?? -1)) continue
      highest[table] = count
      isHigher = true
    }
    // The bounds stay the same.
    const full = isHigher ? overfull(size, this.bounds) : undefined
    if (full !== undefined) this.fail(`P8: node ${node}: ${full}`)
  }

  /** A client sends a call for the first time, or again. */
  sentCall(call: SimCall, key: CallKey): void {
    // A call without phases has another name at each node.
    if (call.method.call !== "multiparty") {
      call.key ??= key
      return
    }
    if (call.key !== undefined) {
      if (call.key !== key) this.fail(`call ${call.number} was sent under two names`)
      return
    }
    if (this.byKey.has(key)) this.fail(`two calls were sent as ${callText(key)}`)
    call.key = key
    this.byKey.set(key, call)
    const at = key.lastIndexOf("/")
    const [session, index] = [key.slice(0, at), Number(key.slice(at + 1))]
    this.sessions.used(session, index)
  }

  /** A rogue client sent a call, and an acknowledgement. */
  sentByRogue(session: LaneKey, index: number, ackedBelow: number): void {
    this.sessions.used(session, Math.max(index, ackedBelow <= index ? ackedBelow : 0))
  }

  /** A record of a node became durable, or survived a crash. */
  durable(node: NodeId, record: LogRecord | undefined): void {
    this.records++
    if (!this.correct.has(node)) return
    if (record === undefined)
      return this.fail(`node ${node} logged a record that cannot be decoded`)
    const { answers, decisions } = this.agreementOf(node)
    for (const entry of record.entries) {
      if (entry.kind === "expiryWatermark") this.sessions.evicted(node, entry.expiryWatermarkMs)
      else if (entry.kind === "phase") {
        this.sessions.works(node, entry.lane, entry.index)
        this.messages.logged(node, entry)
        if (isSession(entry.lane)) this.epoch?.works(node, callKey(entry.lane, entry.index))
      } else if (entry.kind === "final") {
        this.sessions.works(node, entry.session, entry.index)
        answers.logged(node, entry)
        if (entry.code !== undefined) continue
        this.quorum(node, entry.session, entry.index)
        this.epoch?.works(node, callKey(entry.session, entry.index))
      } else if (entry.kind === "delivered") {
        this.deliveries.logged(node, entry)
        this.quorum(node, entry.lane, entry.index)
      } else if (entry.kind === "installed") decisions.installed(node, entry)
      else if (entry.kind === "decided") {
        decisions.logged(node, entry)
        this.quorum(node, entry.lane, entry.index)
      } else if (entry.kind === "lowWaterMark") {
        decisions.raisedLowWaterMark(node, entry)
      }
    }
  }

  /** True if the call may fail with this code. */
  private mayFail(call: SimCall, code: string): boolean {
    if (this.options.epoch?.brief) return code === "epoch_ended" || code === "outcome_unknown"
    return code === "outcome_unknown" && this.lost(call)
  }

  /** The call may have no outcome: its session is evicted, or messages of it are truncated. */
  private lost(call: SimCall): boolean {
    // In an epoch that ended, a call can wait until its deadline for a node that lost its disk, or
    // that never ran.
    const { epoch, correct } = this.options
    if (epoch?.brief && (epoch.lacksMember || this.liveNodes.length < correct.length)) return true
    return (
      call.key !== undefined &&
      (this.sessions.isEvicted(call.key) || this.messages.truncatedIn(call.key))
    )
  }

  /**
   * Any two sets of members with which a node finishes must share a correct member. Byzantine
   * nodes, and nodes that lost their memory, count as if they had sent all messages.
   */
  private quorum(node: NodeId, lane: LaneKey, index: number): void {
    const { promises, members, model } = this.options
    if (!promises.quorums) return
    const faults = model === "crash" ? 0 : Math.floor((members - 1) / 3)
    const senders = this.messages.senders(lane, index) + members - this.correct.size
    if (2 * senders > members + faults) return
    const what = `finished ${laneText(lane)}/${index} with messages`
    this.fail(`quorum: node ${node} ${what} of only ${senders} of ${members} members`)
  }

  /**
   * A message leaves a node for a peer.
   * @returns true if a crash can make the node forget it now
   */
  sent(node: NodeId, message: PeerMessage): boolean {
    if (!this.correct.has(node) || isAnswer(message)) return false
    if (message.kind === "truncated") this.checkReceived(node, message.sequence)
    return message.kind === "phase" && this.messages.sent(node, message)
  }

  /** A node truncates messages only after a quorum has received them. */
  private checkReceived(node: NodeId, sequence: number): void {
    const { members, model, awayMax } = this.options
    const faults = awayMax ?? Math.floor((members - 1) / (model === "crash" ? 2 : 3))
    const without = [...this.correct].filter(
      (other) => other !== node && !this.order.receivedBelow(other, node, sequence)
    )
    if (without.length <= faults) return
    const what = `truncated its messages below ${sequence}`
    this.fail(`P5: node ${node} ${what}, but nodes ${without} have not received them`)
  }

  /**
   * A reply leaves a node for a client.
   * @returns true if a crash can make the node forget now what it answers
   */
  replied(node: NodeId, reply: Reply): boolean {
    if (!this.correct.has(node)) return false
    if (reply.code === "epoch_ended") this.epoch?.refused(node, callKey(reply.session, reply.index))
    return this.agreementOf(node).answers.replied(node, reply)
  }

  /** A client accepted an answer, or gave up. */
  ended(call: SimCall, result: CallResult<unknown>): void {
    if (call.result !== undefined) this.fail(`call ${call.number} ended twice`)
    call.result = result
    call.endedMs = this.options.nowMs()
    if (!result.ok) {
      if (call.demanded && !this.mayFail(call, result.code))
        this.fail(`call ${call.number} failed: ${result.code} ${failureOf(result)}`)
      return
    }
    if (call.method.call !== "multiparty" || !call.consistent) return
    // The policy of a program makes its answer from decoded replies.
    if (!(result.answer instanceof Uint8Array)) return
    if (call.key === undefined) return this.fail(`call ${call.number} was answered and never sent`)
    const { answers, decisions } = this.agreementOf(call.client)
    const { key } = call
    const answer = answers.answer(key)
    if (answer === undefined || !bytesEqual(answer, result.answer)) {
      const [accepted, given] = [result.answer, answer].map((it) => it && this.answerIn(key, it))
      const what = `a client accepted an answer to ${callText(key)} that no correct node gave`
      this.fail(`${what}: ${difference("it has", accepted, "they gave", given)}`)
    }
    // Without logs the checkers see no decisions.
    if (this.options.durable) decisions.accepted(call.key)
  }

  /** Finds something that must happen after the faults, and has not happened. */
  missing(): string | undefined {
    const open = this.calls.find(
      (call) => call.demanded && call.result === undefined && !this.lost(call)
    )
    if (open !== undefined) {
      const name = open.key === undefined ? "a call that was never sent" : callText(open.key)
      const stuck = [...this.stuck].map(([node, why]) => `; node ${node} is stuck: ${why}`)
      return `no answer to ${name}, of client ${open.client}${stuck.join("")}`
    }
    if (this.options.epoch?.brief) return undefined
    return this.messages.missing() ?? this.partlyDone()
  }

  private partlyDone(): string | undefined {
    const { totality } = this.options.promises
    if (totality !== "decisions") return totality ? this.partlyFinished() : undefined
    for (const { decisions, served } of this.agreements) {
      const missing = decisions.missing(served)
      if (missing !== undefined) return missing
    }
    return undefined
  }

  /** The node has finished the instance durably, and needs no more messages for it. */
  finishedAt(node: NodeId, lane: LaneKey, index: number): boolean {
    const key = callKey(lane, index)
    const { answers, decisions } = this.agreementOf(node)
    return isSession(lane)
      ? answers.finishedAt(node, key) || this.sessions.outrun(key) || this.sessions.isEvicted(key)
      : decisions.finishedAt(node, lane, index) || this.deliveries.finishedAt(node, lane, index)
  }

  /** The call needs the same answer of all nodes. */
  isMultiparty(key: CallKey): boolean {
    return this.byKey.get(key)?.method.call === "multiparty"
  }

  /** An answer for people to read, or its bytes if they are none. */
  answerIn(key: CallKey, body: Uint8Array): unknown {
    const method = this.byKey.get(key)?.method
    return (method && decoded(method.output, body)) ?? body
  }

  /** Finds a call or an index that only some nodes of a class finished. */
  partlyFinished(method?: string, among = this.agreements): string | undefined {
    if (this.options.epoch?.brief) return undefined
    const wanted = (key: CallKey): boolean =>
      (method === undefined || this.byKey.get(key)?.method.name === method) &&
      !this.sessions.outrun(key) &&
      !this.sessions.isEvicted(key) &&
      !this.messages.truncatedIn(key)
    for (const one of among) {
      const missing = one.partlyFinished(wanted)
      if (missing !== undefined) return missing
    }
    return undefined
  }

  /** Makes the checks that need the whole run. */
  conclude(): void {
    const missing = this.missing()
    if (missing !== undefined) this.fail(missing)
    for (const one of this.agreements) if (this.failure === undefined) one.conclude()
  }

  /** The number of calls that clients got an answer to. */
  get answered(): number {
    let count = 0
    for (const call of this.calls) if (call.result?.ok === true) count++
    return count
  }
}

/** True for a message that the receiver had asked for by its name. It may be of any author. */
const isAnswer = (message: PeerMessage): boolean =>
  message.kind === "phase" && message.sequence === 0
