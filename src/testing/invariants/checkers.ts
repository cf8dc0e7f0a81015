/**
 * The invariant checkers of a simulation run.
 *
 * The simulator reports every durable WAL record, message and call result to `Checkers`, which
 * dispatches these events to the individual checkers and keeps the first violation. The checkers
 * maintain their own state instead of reusing the engine's logic, so that an engine bug cannot hide
 * itself. Labels such as P4 refer to docs/concepts/guarantees.md.
 *
 * Each epoch has its own `Checkers`. A *learner class* is a set of nodes and clients that must
 * agree (see trust.ts). A node *truncates* its messages when it stops keeping them for
 * retransmission.
 *
 * To add a checker, create a file in this directory and call it from the events that it needs.
 */

import { bytesEqual } from "../../base/bytes.ts"
import { LIMITS, type Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { CallResult } from "../../client/callTypes.ts"
import { EVICTED } from "../../server/engine/calls/eviction.ts"
import { type ProtocolSpec, tryDecode } from "../../server/engine/types/protocol.ts"
import type { DecidedEntry, FinalEntry, WalRecord } from "../../server/engine/types/walRecord.ts"
import { decodeLane, formatLane, isSession, type LaneKey } from "../../wire/messages/laneKey.ts"
import { isAbandonment, type PeerMessage, type Reply } from "../../wire/messages/message.ts"
import { formatCode } from "../../wire/status.ts"
import type { Fail, Violation } from "../linearizability/propertyViolation.ts"
import type { Endpoint } from "../simulator/network/endpoints.ts"
import type { Steps } from "../simulator/time/userCode.ts"
import { type CallFormatter, type CallKey, formatCallKey, toCallKey } from "./callKey.ts"
import { AgreementChecker } from "./checkAgreement.ts"
import { computeBounds, findExceededBound, toGroupShape } from "./checkBounds.ts"
import { EffectChecker } from "./checkEffects.ts"
import { EpochChecker } from "./checkEpochs.ts"
import type { CheckerContext, CheckersOptions } from "./checkerContext.ts"
import { withDuplicateCheck } from "./checkHandlers.ts"
import { OrderChecker } from "./checkOrder.ts"
import { PhaseMessageChecker } from "./checkPhaseMessages.ts"
import { SessionChecker } from "./checkSessions.ts"
import { SentRequests } from "./checkValidity.ts"
import { contrast } from "./diff.ts"
import { formatCallFailure, type SimCall } from "./simCall.ts"
import { makeUniformTrust, type Trust } from "./trust.ts"

export class Checkers implements CheckerContext {
  /** The first violation. */
  violation: Violation | undefined
  /** The number of durable records so far. */
  records = 0
  readonly options: CheckersOptions
  readonly calls: Array<SimCall> = []
  /** One checker per learner class. A group without learners has a single class. */
  readonly agreements: ReadonlyArray<AgreementChecker>
  readonly messages: PhaseMessageChecker
  readonly order: OrderChecker
  readonly sessions: SessionChecker
  readonly requests: SentRequests
  readonly effects = new EffectChecker(this)
  /** Nodes whose messages and logs are checked. */
  private readonly correct: Set<NodeId>
  /** The correct nodes that have never lost their state. Only they are checked for liveness. */
  private readonly liveNodes: Array<NodeId>
  private readonly trust: Trust
  private readonly byKey = new Map<CallKey, SimCall>()
  /** The highest number of entries in each table, over all correct nodes. */
  readonly peakSizes: { [table: string]: number } = {}
  private bounds: ReturnType<typeof computeBounds> | undefined
  private readonly epoch: EpochChecker | undefined
  /** Whether the protocol has timers, in which case it may never stop writing to its WAL. */
  hasTimers: boolean
  /** The time after which no faults are injected and no client is waiting. */
  callsEndedMs = Number.POSITIVE_INFINITY
  /** The nodes that cannot make progress, with the reason for each. */
  readonly stuck = new Map<NodeId, string>()
  /** The time at which the epoch ended on each node. The node needs no later messages. */
  readonly epochEndedMs = new Map<NodeId, number>()

  constructor(options: CheckersOptions) {
    const { spec, correct, epoch, trust = makeUniformTrust() } = options
    this.options = options
    this.hasTimers = spec.stateful?.timers !== undefined
    this.correct = new Set(correct)
    this.liveNodes = [...correct]
    this.trust = trust
    this.epoch = epoch && new EpochChecker(this.fail, epoch, this.formatCall)
    this.sessions = new SessionChecker(this.fail, this.formatCall)
    this.agreements = trust.classes.map(
      (_, classIndex) => new AgreementChecker(this, (end) => trust.getClass(end) === classIndex)
    )
    this.requests = new SentRequests(spec, options.model)
    this.order = new OrderChecker(this)
    this.messages = new PhaseMessageChecker(this)
  }

  readonly fail: Fail = (violation) => {
    this.violation ??= { ...violation, atMs: this.options.nowMs() }
  }

  readonly formatCall: CallFormatter = (key) => {
    const call = this.byKey.get(key)
    return call === undefined ? formatCallKey(key) : `call ${call.number}`
  }

  /** Identifies a call, or an index of a lane. */
  formatInstance(lane: LaneKey, index: number): string {
    return isSession(lane)
      ? this.formatCall(toCallKey(lane, index))
      : `${formatLane(lane)}/${index}`
  }

  /** Records that fault injection has ended and no client is waiting. */
  onCallsEnded(): void {
    this.callsEndedMs = Math.min(this.callsEndedMs, this.options.nowMs())
  }

  isCorrect(node: NodeId): boolean {
    return this.correct.has(node)
  }

  /**
   * Records that a node started without a WAL. It cannot know how it voted before, so it abstains
   * from all sessions that were opened up to `expiryWatermarkMs`.
   */
  onStartWithoutWal(node: NodeId, expiryWatermarkMs: number): void {
    if (this.liveNodes.includes(node)) this.sessions.onStart(node, expiryWatermarkMs)
  }

  /** The correct nodes that have never lost their state. */
  get live(): ReadonlyArray<NodeId> {
    return this.liveNodes
  }

  /** The nodes that must eventually finish every instance. */
  get mustProgress(): ReadonlyArray<NodeId> {
    return this.liveNodes.filter((node) => this.trust.mustProgress(node))
  }

  /** Returns the checker for the learner class of a node or client, which must belong to one. */
  getAgreement(end: Endpoint): AgreementChecker {
    return this.agreements[this.trust.getClass(end)]!
  }

  onStart(node: NodeId): void {
    this.messages.onStart(node)
  }

  /**
   * Records that a node has lost its state. In a non-durable group this happens on every crash, and
   * the node abstains from instances in which it may have voted. In a durable group it means that
   * the node has lost its disk, so the node counts as faulty from now on.
   */
  onStateLost(node: NodeId): void {
    const position = this.liveNodes.indexOf(node)
    if (position >= 0) this.liveNodes.splice(position, 1)
    this.sessions.onStateLost(node)
    if (this.options.durable) this.correct.delete(node)
  }

  /** Learns which calls a node without a WAL has finished, even if it sends no reply. */
  onDiscarded(node: NodeId, { entries }: WalRecord): void {
    for (const entry of this.liveNodes.includes(node) ? entries : []) {
      this.effects.onLogged(node, entry)
      if (entry.kind === "phase" && isAbandonment(entry)) this.sessions.onAbandoned(entry)
      if (entry.kind === "final") this.getAgreement(node).replies.onLogged(node, entry)
    }
  }

  /**
   * Records the decisions of a node that has executed a stop sign. With `sendBeforeSync`, the next
   * epoch can inherit their result, and this epoch can end, before any log contains them.
   */
  onStopped(node: NodeId, decided: ReadonlyArray<DecidedEntry>): void {
    if (!this.correct.has(node)) return
    const { decisions } = this.getAgreement(node)
    if (decisions.sendBeforeSync) for (const entry of decided) decisions.onDecided(node, entry)
  }

  /** Instruments a node's handlers and state machine. Call this at each start. */
  wrap(spec: ProtocolSpec, node: NodeId): ProtocolSpec {
    this.hasTimers ||= spec.stateful?.timers !== undefined
    if (!this.isCorrect(node)) return spec
    this.messages.onVersion(node, spec)
    const checked = withDuplicateCheck(this.fail, spec, node)
    return this.checkApply(this.effects.wrap(checked), node)
  }

  /**
   * Checks that the state machine applies only commands that the group durably decides. `apply` may
   * publish its effects, which could not be taken back if a crash later lost the decision.
   */
  private checkApply(spec: ProtocolSpec, node: NodeId): ProtocolSpec {
    const stateMachine = spec.stateful?.stateMachine
    if (stateMachine === undefined) return spec
    const apply: typeof stateMachine.apply = (state, command, context) => {
      if (!context.tentative && this.isCorrect(node)) {
        this.getAgreement(node).decisions.onApplied(node, command, context)
        const { lane, index, call } = context
        this.checkQuorum(node, lane, index)
        const forgery = call && this.requests.findForgery(command, call)
        if (call !== undefined && forgery !== undefined) {
          const name = this.formatCall(toCallKey(decodeLane(call.session), call.index))
          const [instance, where] = [toCallKey(lane, index), this.formatInstance(lane, index)]
          const detail = `node ${node} executed ${name} in ${where} as ${forgery}`
          this.fail({ property: "validity", nodes: [node], instance, detail })
        }
      }
      return stateMachine.apply(state, command, context)
    }
    return { ...spec, stateful: { ...spec.stateful, stateMachine: { ...stateMachine, apply } } }
  }

  /** Checks a message that has reached a node's engine. */
  onReceived(node: NodeId, from: NodeId, message: PeerMessage): void {
    if (isLookupReply(message)) return
    if (message.kind === "phase") this.messages.onReceived(node, from, message)
    if (this.isCorrect(node) && this.isCorrect(from)) this.order.onReceived(node, from, message)
  }

  /**
   * Fails the run because a node dropped its own conflicting message. A node whose learner's trust
   * assumptions do not hold is exempt, because it may see quorums for several values.
   */
  onConflict(node: NodeId, lane: LaneKey, index: number, what: string): void {
    if (!this.isCorrect(node) || this.trust.getClass(node) < 0) return
    const instance = toCallKey(lane, index)
    const detail = `in ${this.formatInstance(lane, index)}, node ${node} ${what}`
    this.fail({ property: "conflicting message", nodes: [node], instance, detail })
  }

  /** Compares the sizes of a node's tables with their limits. */
  checkSizes(node: NodeId, size: { readonly [table: string]: number }, limits: Limits): void {
    const { members, spec } = this.options
    if (!this.isCorrect(node)) return
    this.bounds ??= computeBounds(limits, toGroupShape(spec, members))
    const { peakSizes } = this
    let hasNewPeak = false
    for (const table in size) {
      const count = size[table]!
      if (count <= (peakSizes[table] ?? -1)) continue
      peakSizes[table] = count
      hasNewPeak = true
    }
    // The bounds are constant, so only a new peak can exceed them.
    const excess = hasNewPeak ? findExceededBound(size, this.bounds) : undefined
    if (excess) this.fail({ property: "P8", nodes: [node], detail: `node ${node}: ${excess}` })
  }

  /** Checks that a call has a unique session and index, which do not change when it is retried. */
  onCallSent(call: SimCall, key: CallKey): void {
    // A call without phases is numbered separately for each node, so its keys may differ.
    if (call.method.call !== "multiparty") {
      call.key ??= key
      return
    }
    if (call.key !== undefined) {
      if (call.key !== key)
        this.failCall("internal", call, "was sent with two different sessions or indexes")
      return
    }
    if (this.byKey.has(key))
      this.failCall("internal", call, `reuses the session and index of ${this.formatCall(key)}`)
    call.key = key
    this.byKey.set(key, call)
  }

  private failCall(property: Violation["property"], { number }: SimCall, what: string): void {
    this.fail({ property, call: number, detail: `call ${number} ${what}` })
  }

  /** Checks a WAL record that has been synced, or has been recovered after a crash. */
  onDurable(node: NodeId, record: WalRecord | undefined): void {
    this.records++
    if (!this.correct.has(node)) return
    if (record === undefined) {
      const detail = `node ${node} logged a record that cannot be decoded`
      return this.fail({ property: "internal", nodes: [node], detail })
    }
    const { replies, decisions } = this.getAgreement(node)
    for (const entry of record.entries) {
      this.effects.onLogged(node, entry)
      if (entry.kind === "expiryWatermark") this.sessions.onEvicted(node, entry.expiryWatermarkMs)
      else if (entry.kind === "phase" && isAbandonment(entry)) {
        this.sessions.onAbandoned(entry)
        this.messages.onLogged(node, entry)
      } else if (entry.kind === "phase") {
        this.sessions.onProcessed(node, entry.lane, entry.index)
        this.messages.onLogged(node, entry)
        if (isSession(entry.lane)) this.epoch?.onProcessed(node, toCallKey(entry.lane, entry.index))
      } else if (entry.kind === "final") {
        this.sessions.onProcessed(node, entry.session, entry.index)
        replies.onLogged(node, entry)
        if (entry.code === "outcome_unknown") this.checkEviction(node, entry)
        if (entry.code !== undefined) continue
        this.checkQuorum(node, entry.session, entry.index)
        this.epoch?.onProcessed(node, toCallKey(entry.session, entry.index))
      } else if (entry.kind === "installed") decisions.onInstalled(node, entry)
      else if (entry.kind === "decided") {
        decisions.onLogged(node, entry)
        this.checkQuorum(node, entry.lane, entry.index)
      } else if (entry.kind === "lowWatermark") {
        decisions.onLowWatermark(node, entry)
      }
    }
  }

  /** Checks that a node evicts no call from accounts of the default size, which no run fills. */
  private checkEviction(node: NodeId, { session, index, detail: cause }: FinalEntry): void {
    if (cause !== EVICTED.detail || this.hasSmallAccounts) return
    const call = this.formatInstance(session, index)
    const detail = `node ${node} evicted ${call}, although its client's account was not full`
    this.fail({ property: "P8", nodes: [node], instance: toCallKey(session, index), detail })
  }

  private get hasSmallAccounts(): boolean {
    return (this.options.limits ?? LIMITS).clientsBytesMax < LIMITS.clientsBytesMax
  }

  /** Returns true if this error code is acceptable for a call that must otherwise succeed. */
  private canFail(call: SimCall, code: string): boolean {
    if (this.options.epoch?.mayEndEarly) return code === "epoch_ended" || code === "outcome_unknown"
    // A full account drops replies, and the nodes' errors for an evicted call can differ.
    if (this.hasSmallAccounts)
      return code === "outcome_unknown" || (code !== "handler_threw" && this.isCallLost(call))
    return code === "outcome_unknown" && this.isCallLost(call)
  }

  /**
   * Returns true if the call may legitimately never finish, for example because a node has evicted
   * its session or has truncated messages that other nodes need.
   */
  private isCallLost(call: SimCall): boolean {
    // In an epoch that has ended, a call can wait until its deadline for a node that has lost its
    // disk.
    const { epoch, correct } = this.options
    if (epoch?.mayEndEarly && this.liveNodes.length < correct.length) return true
    return call.key !== undefined && this.mayBeLost(call.key)
  }

  /**
   * Checks that a node finishes an instance only after a quorum has voted in it. The voters must be
   * numerous enough that any two sets of that size share a correct member. The checkers do not
   * track the votes of Byzantine nodes or of nodes that have lost their disk, so all of those nodes
   * are assumed to have voted.
   */
  private checkQuorum(node: NodeId, lane: LaneKey, index: number): void {
    const { guarantees, members, totalWeight = members, model } = this.options
    if (!guarantees.quorums) return
    const faults = model === "crash" ? 0 : Math.floor((totalWeight - 1) / 3)
    const unchecked = totalWeight - this.weigh([...this.correct])
    const senders = this.weigh(this.messages.listSenders(lane, index)) + unchecked
    if (2 * senders > totalWeight + faults) return
    const finished = `node ${node} finished ${this.formatInstance(lane, index)}`
    const unit = totalWeight === members ? "members" : "units of weight"
    const detail = `${finished} with votes from only ${senders} of ${totalWeight} ${unit}`
    this.fail({ property: "quorum", nodes: [node], instance: toCallKey(lane, index), detail })
  }

  /**
   * Checks a message that a node is sending to a peer.
   * @returns true if the message is not durable yet, so that a crash now would lose it
   */
  onSent(node: NodeId, message: PeerMessage): boolean {
    if (!this.correct.has(node) || isLookupReply(message)) return false
    if (message.kind === "truncated") this.checkReceived(node, message.sequence)
    if (message.kind !== "phase") return false
    if (this.messages.isWithdrawal(node, message)) this.sessions.onAbandoned(message)
    return this.messages.onSent(node, message)
  }

  private weigh(nodes: ReadonlyArray<NodeId>): number {
    return nodes.reduce((sum, node) => sum + (this.options.weightOf?.(node) ?? 1), 0)
  }

  /** Checks that a quorum has received the messages that `node` is truncating. */
  private checkReceived(node: NodeId, sequence: number): void {
    const { members, model, unreachableMax } = this.options
    const faults = unreachableMax ?? Math.floor((members - 1) / (model === "crash" ? 2 : 3))
    const lagging = [...this.correct].filter(
      (other) => other !== node && !this.order.hasReceivedBelow(other, node, sequence)
    )
    if (this.weigh(lagging) <= faults) return
    const truncated = `node ${node} truncated its messages below sequence number ${sequence}`
    const detail = `${truncated}, but nodes ${lagging} have not received them`
    this.fail({ property: "P5", nodes: [node, ...lagging], detail })
  }

  /**
   * Checks a reply that a node is sending to a client.
   * @returns true if the decision behind the reply is not durable yet, so a crash could lose it
   */
  onReplied(node: NodeId, reply: Reply): boolean {
    if (!this.correct.has(node)) return false
    if (reply.code === "epoch_ended")
      this.epoch?.onRejected(node, toCallKey(reply.session, reply.index))
    return this.getAgreement(node).replies.onReplied(node, reply)
  }

  /** Checks the result that a client accepted, or the error with which its call failed. */
  onCallEnded(call: SimCall, result: CallResult<unknown>): void {
    if (call.result !== undefined) this.failCall("internal", call, "completed twice")
    call.result = result
    call.endedMs = this.options.nowMs()
    if (!result.ok) {
      if (!call.mustComplete || this.canFail(call, result.code)) return
      const code = formatCode(result.code, result.status)
      return this.failCall("liveness", call, `failed: ${code} ${formatCallFailure(result)}`)
    }
    if (call.method.call !== "multiparty" || !call.consistent) return
    // Random workloads return the encoded reply. A test's client program may instead compute any
    // value from the replies, so its result cannot be compared with what the nodes sent.
    if (!(result.value instanceof Uint8Array)) return
    if (call.key === undefined)
      return this.failCall("internal", call, "completed although it was never sent")
    const { replies, decisions } = this.getAgreement(call.client)
    const { key } = call
    const reply = replies.getResult(key)
    if (reply === undefined || !bytesEqual(reply, result.value)) {
      const [accepted, given] = [result.value, reply].map((it) => it && this.decodeReply(key, it))
      const label = `a client accepted a result for call ${call.number} that no correct node sent`
      const diff = contrast(`${label}: accepted`, accepted, "but the reply was", given)
      this.fail({ property: "validity", call: call.number, ...diff })
    }
    // Without a WAL, the checkers cannot observe decisions.
    if (this.options.durable) decisions.onAccepted(call.key)
  }

  /** Describes a call, message or decision that is still outstanding after the faults ended. */
  checkLiveness(): Violation | undefined {
    const pending = this.effects.findPending()
    if (pending !== undefined) return pending
    const open = this.findOpenCall()
    if (open !== undefined) {
      const outcome = `never completed${open.key === undefined ? " (it was never sent)" : ""}`
      const call = `call ${open.number} from client ${open.client}`
      const detail = `${call} ${outcome}${this.formatStuck()}`
      return { property: "liveness", call: open.number, detail }
    }
    if (this.options.epoch?.mayEndEarly) return undefined
    return this.messages.checkLiveness() ?? this.checkTotality() ?? this.checkFinalSteps()
  }

  /** Returns a line for each node that has reported a full lane. */
  formatStuck(): string {
    return [...this.stuck].map(([node, why]) => `\nnode ${node} is stuck: ${why}`).join("")
  }

  /** Finds a call that must complete, and has not yet done so. */
  findOpenCall(): SimCall | undefined {
    return this.calls.find((it) => it.mustComplete && !it.result && !this.isCallLost(it))
  }

  private checkTotality(): Violation | undefined {
    const { totality } = this.options.guarantees
    if (totality !== "decisions") return totality ? this.findUnfinished() : undefined
    for (const { decisions, mustProgress } of this.agreements) {
      const missing = decisions.checkLiveness(mustProgress)
      if (missing !== undefined) return missing
    }
    return undefined
  }

  private checkFinalSteps(): Violation | undefined {
    if (this.options.guarantees.finalSteps !== true) return undefined
    for (const { mustProgress } of this.agreements) {
      const partial = this.effects.findPartial(
        mustProgress,
        (key) => this.mayBeLost(key) || this.mayBeStarved(key)
      )
      if (partial !== undefined) return partial
    }
    return undefined
  }

  /** Returns true if a limit may have made a slow node give up on the call. */
  private mayBeLost(key: CallKey): boolean {
    return this.sessions.isAbandoned(key) || this.messages.isTruncated(key)
  }

  /**
   * Returns true if a Byzantine client made the call, and its undecidable calls may have used up
   * its share of the budget for votes (voteBudget.ts). A node that misses it must report a gap.
   */
  private mayBeStarved(key: CallKey): boolean {
    return this.hasSmallAccounts && !this.byKey.has(key)
  }

  /** Returns true if the node has durably finished the instance, and needs no more messages. */
  hasFinished(node: NodeId, lane: LaneKey, index: number): boolean {
    const key = toCallKey(lane, index)
    const { replies, decisions } = this.getAgreement(node)
    return isSession(lane)
      ? replies.hasFinished(node, key) || this.sessions.isAbandoned(key)
      : decisions.hasFinished(node, lane, index)
  }

  /** Returns true for a multiparty call, to which all nodes must send the same reply. */
  isMultiparty(key: CallKey): boolean {
    return this.byKey.get(key)?.method.call === "multiparty"
  }

  /** Decodes a reply for a failure message. Returns the raw bytes if it cannot be decoded. */
  decodeReply(key: CallKey, body: Uint8Array): unknown {
    const method = this.byKey.get(key)?.method
    return (method && tryDecode(method.output, body)) ?? body
  }

  /** Finds a call or an index that only some nodes of a class finished. */
  findUnfinished(method?: string, among = this.agreements): Violation | undefined {
    if (this.options.epoch?.mayEndEarly) return undefined
    const wanted = (key: CallKey): boolean =>
      (method === undefined || this.byKey.get(key)?.method.name === method) && !this.mayBeLost(key)
    for (const agreement of among) {
      const missing = agreement.findUnfinished(wanted)
      if (missing !== undefined) return missing
    }
    return undefined
  }

  /** Runs the checks that need the complete run. */
  *conclude(): Steps<void> {
    const missing = this.checkLiveness()
    if (missing !== undefined) this.fail(missing)
    for (const agreement of this.agreements)
      if (this.violation === undefined) yield* agreement.conclude()
  }

  /** The number of calls that completed successfully. */
  get completedCalls(): number {
    let count = 0
    for (const call of this.calls) if (call.result?.ok === true) count++
    return count
  }
}

/**
 * Returns true for a message that the receiver looked up because another message references it.
 * The sender only relays such a message, so it is not part of the sender's own sequence.
 */
const isLookupReply = (message: PeerMessage): boolean =>
  message.kind === "phase" && message.sequence === 0
