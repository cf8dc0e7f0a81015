import { bytesEqual } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import {
  countLatest,
  describeRound,
  formatPhase,
  isPerNode,
  type MethodSpec,
  type ProtocolSpec,
  sendsBeforeSync,
  tryDecode
} from "../../server/engine/types/protocol.ts"
import type { LaneKey } from "../../wire/messages/laneKey.ts"
import {
  ABANDONED_METHOD,
  getMethodId,
  isAbandonment,
  type MethodId,
  type PhaseMessage
} from "../../wire/messages/message.ts"
import type { Violation } from "../linearizability/propertyViolation.ts"
import { toCallKey } from "./callKey.ts"
import type { CheckerContext } from "./checkerContext.ts"
import { contrast } from "./diff.ts"

interface PhaseMessageContext extends CheckerContext {
  readonly order: { readonly getTruncationPoint: (node: NodeId, author: NodeId) => number }
}

/** An author's first message at each position, or in a `perNode` phase, all of its messages. */
type ValuesByPosition = Map<string, Array<PhaseMessage>>

/**
 * Checks three guarantees about the phase messages of correct nodes. The labels refer to
 * docs/concepts/guarantees.md.
 *
 * - Non-equivocation (P4): a node sends one value per lane, index, phase and round, even across
 *   restarts. In a `perNode` phase, this applies to each recipient separately.
 * - Persist before send (P11): a message is durable before it is sent, unless its phase is marked
 *   `sendBeforeSync`.
 * - Reliable delivery (P5): every message eventually reaches the recipients that need it.
 *
 * A node that starts without one of its earlier phases *withdraws* its votes in that phase. From
 * then on, it may send an abandonment notice with the same sequence number instead of such a vote.
 */
export class PhaseMessageChecker {
  private readonly run: PhaseMessageContext
  private readonly durable: boolean
  private readonly phases: ReadonlyMap<MethodId, MethodSpec>
  private readonly loggedMessages: ValuesByPosition = new Map()
  private readonly sentMessages: ValuesByPosition = new Map()
  /**
   * The durable messages of each correct node, with sequence number i at position i - 1. In a
   * non-durable group, these are the messages that the node has sent since it last started.
   */
  private readonly messages = new Map<NodeId, Array<PhaseMessage>>()
  private readonly loggedMs = new Map<PhaseMessage, number>()
  /** Each author's latest message per phase and instance, if only the latest round counts. */
  private readonly latest = new Map<string, PhaseMessage>()
  /** Durable messages, by lane and index. */
  private readonly byInstance = new Map<
    string,
    Array<{ readonly node: NodeId; readonly message: PhaseMessage }>
  >()
  /** The keys of the messages that each node has received since it last started, by author. */
  private readonly receivedBy = new Map<NodeId, Map<NodeId, Set<string>>>()
  /** Messages that have passed `onSent`, which sees the same object once for each recipient. */
  private readonly approved = new WeakSet<PhaseMessage>()
  /** The methods of the version with which each node last started. */
  private readonly versions = new Map<NodeId, ReadonlySet<MethodId>>()
  private readonly withdrawn = new WeakSet<PhaseMessage>()

  constructor(run: PhaseMessageContext) {
    const { spec, durable } = run.options
    this.run = run
    this.durable = durable
    this.phases = new Map(spec.methods.map((method) => [getMethodId(method.fullName), method]))
  }

  /** Records the version with which a node is starting. */
  onVersion(node: NodeId, { methods }: ProtocolSpec): void {
    const known = methods.map(({ fullName }) => getMethodId(fullName))
    this.versions.set(node, new Set([ABANDONED_METHOD, ...known]))
    for (const message of this.getSent(node) ?? []) this.withdrawIfUnknown(node, message)
  }

  private withdrawIfUnknown(node: NodeId, message: PhaseMessage): void {
    if (this.versions.get(node)?.has(message.method) === false) this.withdrawn.add(message)
  }

  /** Returns true if the message is a notice that stands in for a withdrawn vote. */
  isWithdrawal(node: NodeId, message: PhaseMessage): boolean {
    const vote = isAbandonment(message) ? this.getSent(node)?.[message.sequence - 1] : undefined
    if (vote === undefined || !this.withdrawn.has(vote)) return false
    return message.lane === vote.lane && toMessageKey(message) === toWithdrawalKey(vote)
  }

  onLogged(node: NodeId, message: PhaseMessage): void {
    // The checkers learn of some records only when the next version recovers them.
    this.withdrawIfUnknown(node, message)
    this.recordValue(this.loggedMessages, node, message, "logged")
    const messages = this.add(node, message)
    this.checkRound(node, message)
    const instanceKey = `${message.lane}/${message.index}`
    const sent = this.byInstance.get(instanceKey)
    if (sent === undefined) this.byInstance.set(instanceKey, [{ node, message }])
    else sent.push({ node, message })
    if (message.sequence !== messages.length) {
      const what = `logged sequence number ${message.sequence}, expected ${messages.length}`
      this.fail("internal", node, message, what)
    }
  }

  private add(node: NodeId, message: PhaseMessage): ReadonlyArray<PhaseMessage> {
    const messages = this.messages.get(node) ?? []
    if (messages.length === 0) this.messages.set(node, messages)
    messages.push(message)
    this.loggedMs.set(message, this.run.options.nowMs())
    return messages
  }

  /** Identifies the messages whose rounds must never decrease, because only the latest counts. */
  private toLatestKey(node: NodeId, { method, lane, index, round }: PhaseMessage) {
    const phase = this.phases.get(method)
    const keys = phase === undefined ? 0 : countLatest(phase, this.run.options.spec)
    return keys === 0 ? undefined : `${node} ${method}/${round % keys}/${index}/${lane}`
  }

  private checkRound(node: NodeId, message: PhaseMessage): void {
    const key = this.toLatestKey(node, message)
    if (key === undefined) return
    const previous = this.latest.get(key)
    this.latest.set(key, message)
    if (previous === undefined || previous.round <= message.round) return
    const what = `sent ${this.formatMessage(message)} after round ${previous.round}`
    this.fail("P4", node, message, what)
  }

  /** Returns true if the author, `node`, has since replaced `message` in a higher round. */
  isSuperseded(node: NodeId, message: PhaseMessage): boolean {
    const latest = this.latest.get(this.toLatestKey(node, message) ?? "")
    return latest !== undefined && latest.round > message.round
  }

  /** Returns a correct node's durable messages, with sequence number i at position i - 1. */
  getSent(node: NodeId): ReadonlyArray<PhaseMessage> | undefined {
    return this.durable ? this.messages.get(node) : undefined
  }

  onStart(node: NodeId): void {
    this.receivedBy.set(node, new Map())
    if (this.durable) return
    this.messages.delete(node)
    for (const received of this.receivedBy.values()) received.delete(node)
  }

  onReceived(node: NodeId, author: NodeId, message: PhaseMessage): void {
    const received = this.receivedBy.get(node)
    const keys = received?.get(author)
    if (keys === undefined) received?.set(author, new Set([toMessageKey(message)]))
    else keys.add(toMessageKey(message))
  }

  /**
   * Returns true if some correct peer has, since it last started, received one of the author's
   * messages with a sequence number of at least `sequence`.
   */
  hasArrived(author: NodeId, sequence: number): boolean {
    const messages = this.getSent(author)?.slice(sequence - 1) ?? []
    return this.run.live.some(
      (node) => node !== author && messages.some((it) => this.hasReceived(node, author, it))
    )
  }

  /** Returns the correct nodes that have voted in this instance. */
  listSenders(lane: LaneKey, index: number): ReadonlyArray<NodeId> {
    const sent = this.byInstance.get(`${lane}/${index}`) ?? []
    const votes = sent.filter(({ message }) => !isAbandonment(message))
    return this.run.live.filter((sender) => votes.some(({ node }) => node === sender))
  }

  /**
   * Returns true if an author has discarded a message of the instance, and has told a correct node
   * that it can no longer retransmit the message. That node may never finish the instance.
   */
  isTruncated(instanceKey: string): boolean {
    const { live, order } = this.run
    return (this.byInstance.get(instanceKey) ?? []).some(
      ({ node: author, message: { sequence } }) =>
        live.some((node) => sequence < order.getTruncationPoint(node, author))
    )
  }

  private hasReceived(node: NodeId, author: NodeId, message: PhaseMessage): boolean {
    const keys = this.receivedBy.get(node)?.get(author)
    if (keys === undefined) return false
    if (keys.has(toMessageKey(message))) return true
    return this.withdrawn.has(message) && keys.has(toWithdrawalKey(message))
  }

  /**
   * Finds a message that has not reached a node that may still need it. A protocol with timers may
   * never stop sending, so some of its messages are in flight whenever the check runs. For such a
   * protocol, only the messages that were logged before the last call ended must have arrived.
   */
  checkLiveness(): Violation | undefined {
    const { mustProgress, order, hasTimers, callsEndedMs, epochEndedMs } = this.run
    const untilMs = hasTimers ? callsEndedMs : Number.POSITIVE_INFINITY
    for (const [author, messages] of this.messages) {
      if (this.durable && !mustProgress.includes(author)) continue
      for (const message of messages) {
        const loggedMs = this.loggedMs.get(message)!
        if (loggedMs > untilMs || this.isSuperseded(author, message)) continue
        for (const node of mustProgress) {
          if (node === author || message.to?.includes(node) === false) continue
          if (this.hasReceived(node, author, message)) continue
          if (loggedMs > (epochEndedMs.get(node) ?? untilMs)) continue
          if (this.run.hasFinished(node, message.lane, message.index)) continue
          if (message.sequence < order.getTruncationPoint(node, author)) continue
          const label = `message ${message.sequence} from node ${author}`
          const detail = `${label} (${this.formatMessage(message)}) never reached node ${node}`
          const instance = toCallKey(message.lane, message.index)
          return { property: "P5", nodes: [author, node], instance, detail }
        }
      }
    }
    return undefined
  }

  /** Checks a sent message. Returns true if it was legitimately sent before it was durable. */
  onSent(node: NodeId, message: PhaseMessage): boolean {
    if (this.approved.has(message) || this.isWithdrawal(node, message)) return false
    const key = this.recordValue(this.sentMessages, node, message, "sent")
    // Without a WAL, `onLogged` never runs, so the message is recorded here instead. Comparing the
    // sequence number filters out retransmissions and the copies for other recipients.
    if (!this.durable) {
      if (message.sequence > (this.messages.get(node)?.length ?? 0)) this.add(node, message)
      return false
    }
    const logged = this.loggedMessages.get(key)?.find((it) => this.mustMatch(it, message))
    if (logged === undefined) {
      const phase = this.phases.get(message.method)
      if (phase !== undefined && sendsBeforeSync(phase)) return true
      this.fail("P11", node, message, `sent ${this.formatMessage(message)} before it was durable`)
    } else if (!bytesEqual(logged.body, message.body)) {
      const what = `sent ${this.formatMessage(message)} but had logged a different value`
      this.fail("P4", node, message, what)
    }
    this.approved.add(message)
    return false
  }

  private recordValue(
    known: ValuesByPosition,
    node: NodeId,
    message: PhaseMessage,
    verb: string
  ): string {
    const key = `${node} ${message.method}/${message.round}/${message.index}/${message.lane}`
    const earlier = known.get(key) ?? []
    const previous = earlier.find(
      (it) => this.mustMatch(it, message) && !bytesEqual(it.body, message.body)
    )
    if (earlier.length === 0) known.set(key, [message])
    else if (this.isPerNode(message) && !earlier.includes(message)) earlier.push(message)
    if (previous !== undefined) {
      const codec = this.phases.get(message.method)?.input
      const [first, second] = [previous.body, message.body].map(
        (it) => (codec && tryDecode(codec, it)) ?? it
      )
      const label = `node ${node} ${verb} two values for ${this.formatMessage(message)}`
      const diff = contrast(`${label}: first`, first, "then", second)
      const instance = toCallKey(message.lane, message.index)
      this.run.fail({ property: "P4", nodes: [node], instance, ...diff })
    }
    return key
  }

  private fail(property: Violation["property"], node: NodeId, at: PhaseMessage, what: string) {
    const instance = toCallKey(at.lane, at.index)
    this.run.fail({ property, nodes: [node], instance, detail: `node ${node} ${what}` })
  }

  private isPerNode({ method }: PhaseMessage): boolean {
    const phase = this.phases.get(method)
    return phase !== undefined && isPerNode(phase)
  }

  /** Returns true if an author's two messages at one position must have the same value. */
  private mustMatch(a: PhaseMessage, b: PhaseMessage): boolean {
    if (a.to === undefined || b.to === undefined || !this.isPerNode(a)) return true
    return a.to.some((node) => b.to!.includes(node))
  }

  private formatMessage(message: PhaseMessage): string {
    const { lane, index, method } = message
    const { system } = this.run.options
    const spec = this.phases.get(method)
    const { round } = describeRound(spec?.nested, message, system!)
    const phase = spec ? formatPhase(spec, message, system!) : `0x${method.toString(16)}`
    return `phase ${phase} of round ${round} in ${this.run.formatInstance(lane, index)}`
  }
}

/**
 * Identifies a message among those of its author. The sequence number alone is ambiguous: if a
 * crash loses a message that was sent before it was durable, the author reuses its number.
 */
const toMessageKey = ({ sequence, method, index, round }: PhaseMessage): string =>
  `${sequence} ${method} ${index} ${round}`

const toWithdrawalKey = (vote: PhaseMessage): string =>
  toMessageKey({ ...vote, method: ABANDONED_METHOD, round: 0 })
