/**
 * Reports, throttles and disconnects members and clients that send too much or break the protocol.
 *
 * Each sender has token buckets for its traffic and its faults, which tolerate short bursts. A
 * member that exceeds its rate is throttled: this node withholds flow-control credit, so the member
 * slows down and none of its messages are lost. A member that keeps committing faults is banned for
 * exponentially increasing periods.
 *
 * Invariants:
 * - A correct member is never disconnected. It commits no faults, so it can only be throttled.
 * - The members that are not banned always form a quorum.
 *
 * See docs/decisions/0021-penalties.md.
 */

import type { Limits } from "../base/limits.ts"
import type { NodeId } from "../base/NodeId.ts"
import { RankSet } from "../base/rankSet.ts"
import { RateLimiter } from "../base/rateLimiter.ts"
import type { FaultModel } from "../quorum/FaultModel.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import { getPayloadBytes, type Message } from "../wire/messages/message.ts"
import type { Evidence } from "../wire/messages/signedMessage.ts"
import { getClientIdentity } from "./engine/calls/sessions.ts"
import type { Route } from "./engine/types/input.ts"
import type { Fault, ReportSubject } from "./engine/types/output.ts"

/** How a node responds to members and clients that exceed their rate or violate the protocol. */
export interface PenaltyPolicy {
  /**
   * The response to a sender that exceeds its rate limit.
   * - `"report"` only logs a warning.
   * - `"throttle"` slows down a member by withholding flow-control credit, and rejects a client's
   * calls with `resource_exhausted`.
   * - `"disconnect"` throttles, and also disconnects a client that keeps flooding.
   *
   * @defaultValue `"throttle"` in a crash-tolerant group, and `"disconnect"` in a Byzantine group
   */
  readonly onSpam: "report" | "throttle" | "disconnect"
  /**
   * The response to a member that repeatedly violates the protocol. `"report"` only logs a warning.
   * `"disconnect"` bans the member for 1 to 60 seconds, unless links are plaintext, where an
   * attacker could impersonate the member.
   *
   * @defaultValue `"report"` in a crash-tolerant group, and `"disconnect"` in a Byzantine group
   */
  readonly onFault: "report" | "disconnect"
}

export interface PenaltyOptions extends Partial<PenaltyPolicy> {
  /**
   * Set if links are unauthenticated. Faults are then only reported, because an attacker could get
   * a member banned by impersonating it.
   */
  readonly unauthenticated?: boolean
  /** Called for each new equivocation, regardless of the policy. */
  readonly onEvidence?: (evidence: Evidence) => void
  /** For the simulator: called for each duplicate, even if forgiven, and each excess reconnect. */
  readonly onDuplicate?: (member: NodeId) => void
}

export const getDefaultPolicy = (model: FaultModel): PenaltyPolicy =>
  model === "crash"
    ? { onSpam: "throttle", onFault: "report" }
    : { onSpam: "disconnect", onFault: "disconnect" }

/** The size of the smallest possible message in a frame. */
const MESSAGE_BYTES_MIN = 16
/** The overhead that is charged for each message, in addition to its body and metadata. */
const HEADER_BYTES = 64
/** Returns the number of bytes that a message is charged against a rate limit. */
export const getMeteredBytes = (message: Message): number => HEADER_BYTES + getPayloadBytes(message)

export type Penalty =
  /** Withholds flow-control credit from the member until `untilMs`. No message is lost. */
  | { readonly kind: "throttle"; readonly member: NodeId; readonly untilMs: number }
  /** Closes the member's channel. {@link Penalties.getBanReason} rejects it until `untilMs`. */
  | {
      readonly kind: "disconnect"
      readonly member: NodeId
      readonly untilMs: number
      readonly detail: string
    }
  | { readonly kind: "disconnectClient"; readonly route: Route; readonly detail: string }

export interface PenaltiesConfig {
  readonly system: QuorumSystem
  readonly limits: Limits
  readonly options: PenaltyOptions
  readonly penalize: (penalty: Penalty) => void
  /** Logs a line for the operator. `about` is given if the line concerns a member. */
  readonly report: (detail: string, about?: ReportSubject) => void
}

type PenaltyEvent = "peer throttled" | "peer disconnected" | "peer misbehaving"

interface MemberState {
  readonly node: NodeId
  readonly messages: RateLimiter
  readonly faults: RateLimiter
  readonly duplicates: RateLimiter
  readonly reconnects: RateLimiter
  throttledUntilMs: number
  bannedUntilMs: number
  /** The duration of the member's next ban. */
  nextBanMs: number
  /** The time until which further reports of each event are suppressed. */
  readonly quietUntilMs: Map<PenaltyEvent, number>
}
/**
 * The key of a client's rate limit: its route, or the name shared by all anonymous clients at one
 * address.
 */
type Sender = Route | string
interface ClientState {
  readonly messages: RateLimiter
  readonly refused: RateLimiter
  quietUntilMs: number
}

/** The minimum interval between repeated reports about one sender. */
const REPORT_INTERVAL_MS = 10_000

export class Penalties {
  readonly counters = {
    throttled: 0,
    refused: 0,
    faults: 0,
    duplicates: 0,
    disconnected: 0,
    clientsDisconnected: 0,
    /** The number of bans that were skipped because they would have left no quorum. */
    spared: 0
  }
  private readonly config: PenaltiesConfig
  private readonly policy: PenaltyPolicy
  /**
   * The furthest that a correct member can get ahead of its rate limit: one burst, plus the time
   * that the rate allows for spending all of its credit on the smallest possible messages.
   */
  private readonly creditMs: number
  private readonly members: ReadonlyMap<NodeId, MemberState>
  /**
   * When this table is full, all clients with a full token bucket are evicted. If there are none,
   * the oldest client is evicted.
   */
  private readonly clients = new Map<Sender, ClientState>()

  constructor(config: PenaltiesConfig) {
    this.config = config
    const { limits, system, options } = config
    this.policy = { ...getDefaultPolicy(system.model), ...omitUndefined(options) }
    const messagesPerCredit = limits.creditBytes / MESSAGE_BYTES_MIN
    this.creditMs =
      limits.rateBurstMs + (1_000 * messagesPerCredit) / limits.memberMessagesPerSecond
    const rate = {
      messagesPerSecond: limits.memberMessagesPerSecond,
      bytesPerSecond: 1,
      burstMs: limits.rateBurstMs
    }
    const faults = { messagesPerSecond: 1, bytesPerSecond: 1, burstMs: 1_000 * limits.faultsMax }
    // Per `redialMsMin`, a correct host redials at most twice and replaces a link at most once.
    const reconnects = {
      messagesPerSecond: 3_000 / limits.redialMsMin,
      bytesPerSecond: 1,
      burstMs: limits.helloTimeoutMs
    }
    const members = system.members.map((node): [NodeId, MemberState] => [
      node,
      {
        node,
        messages: new RateLimiter(rate),
        faults: new RateLimiter(faults),
        duplicates: new RateLimiter({ ...faults, burstMs: 1_000 * limits.duplicatesMax }),
        reconnects: new RateLimiter(reconnects),
        throttledUntilMs: 0,
        bannedUntilMs: 0,
        nextBanMs: limits.penaltyMsMin,
        quietUntilMs: new Map()
      }
    ])
    this.members = new Map(members)
  }

  /** Charges a message to a member's rate limit. The message itself is never rejected. */
  recordMessage(node: NodeId, atMs: number): void {
    const member = this.members.get(node)
    if (member === undefined) return
    const aheadMs = member.messages.take(0, atMs)
    if (aheadMs === 0) return
    this.throttle(member, aheadMs, atMs, "is exceeding its rate limit")
    // A throttled member that respects flow control cannot send more than this.
    if (aheadMs > this.creditMs) this.recordFault(node, "spam", atMs)
  }

  /** Reports that the `WorkBudget` is delaying a member's messages. */
  recordDelay(node: NodeId, atMs: number): void {
    this.counters.throttled++
    const line = `node ${node} is exceeding its work budget; ${FAULT_HINT}`
    this.report(this.members.get(node)!, atMs, "peer throttled", line)
  }

  /**
   * Counts a message that the `DuplicateFilter` has flagged. Beyond `duplicatesMax`, the member
   * is throttled. Each further duplicate is also a fault, because throttling alone cannot
   * stop a member that reconnects for new credit, or that repeats messages which need no credit.
   *
   * @returns false if the node must drop the message
   */
  admitDuplicate(node: NodeId, atMs: number): boolean {
    const member = this.members.get(node)
    if (member === undefined) return true
    this.counters.duplicates++
    this.config.options.onDuplicate?.(node)
    if (member.duplicates.take(0, atMs) === 0) return true
    this.throttle(member, this.config.limits.penaltyMsMin, atMs, "is flooding duplicate messages")
    this.recordFault(node, "duplicate", atMs)
    return this.policy.onSpam === "report"
  }

  /**
   * Counts a member's reconnect. Reconnects are limited because each one gives the member fresh
   * credit and makes this node retransmit its messages.
   */
  recordReconnect(node: NodeId, atMs: number): void {
    const member = this.members.get(node)
    if (member === undefined || member.reconnects.tryTake(0, atMs)) return
    this.config.options.onDuplicate?.(node)
    this.throttle(member, this.config.limits.penaltyMsMin, atMs, "is reconnecting too often")
    this.recordFault(node, "spam", atMs)
  }

  /** Charges a message to a client's rate limit. Returns false if the node must reject it. */
  admitClient(sender: Sender, name: string, bytes: number, atMs: number): boolean {
    const client = this.clients.get(sender) ?? this.addClient(sender, atMs)
    if (client.messages.tryTake(bytes, atMs)) return true
    this.counters.refused++
    const { onSpam } = this.policy
    const keepsFlooding = client.refused.take(bytes, atMs) > 0
    if (keepsFlooding && onSpam === "disconnect" && typeof sender === "number") {
      this.counters.clientsDisconnected++
      this.forgetClient(sender)
      this.config.penalize({
        kind: "disconnectClient",
        route: sender,
        detail: "client keeps exceeding its rate limit"
      })
      return false
    }
    if (atMs >= client.quietUntilMs) {
      client.quietUntilMs = atMs + REPORT_INTERVAL_MS
      const action =
        onSpam === "report" ? "no action is being taken" : "excess requests are being rejected"
      const subject =
        getClientIdentity(name) === "" ? `anonymous clients ${name}` : `client ${name.slice(0, 8)}`
      this.config.report(
        `client rate limit exceeded: ${subject}; ${action}; reduce the request rate`
      )
    }
    return onSpam === "report"
  }

  forgetClient(route: Route): void {
    this.clients.delete(route)
  }

  /** Records a member's fault, and applies the `onFault` policy if it has committed too many. */
  recordFault(node: NodeId, fault: Fault, atMs: number, evidence?: Evidence): void {
    const member = this.members.get(node)
    if (member === undefined) return
    this.counters.faults++
    if (evidence !== undefined) this.config.options.onEvidence?.(evidence)
    if (member.faults.isIdle(atMs)) member.nextBanMs = this.config.limits.penaltyMsMin
    if (member.faults.take(0, atMs) === 0 || member.bannedUntilMs > atMs) return
    const detail = `node ${node} keeps violating the protocol (last violation: ${fault})`
    if (this.policy.onFault === "report" || this.config.options.unauthenticated === true) {
      return this.report(member, atMs, "peer misbehaving", `${detail}; ${FAULT_HINT}`)
    }
    if (!this.canBan(member, atMs)) {
      this.counters.spared++
      return this.report(member, atMs, "peer misbehaving", `${detail}; ${NOT_BANNED_NOTE}`)
    }
    const { nextBanMs } = member
    member.bannedUntilMs = atMs + nextBanMs
    member.nextBanMs = Math.min(2 * nextBanMs, this.config.limits.penaltyMsMax)
    this.counters.disconnected++
    this.report(member, atMs, "peer disconnected", `${detail}; it is banned for ${nextBanMs} ms`)
    this.config.penalize({
      kind: "disconnect",
      member: node,
      untilMs: member.bannedUntilMs,
      detail
    })
  }

  /** Returns the reason for rejecting the member's channels, or `undefined` if it is not banned. */
  getBanReason(node: NodeId, atMs: number): string | undefined {
    const member = this.members.get(node)
    if (member === undefined || member.bannedUntilMs <= atMs) return undefined
    // The text is constant, so that the log of repeated refusals can be rate limited.
    return `node ${node} is temporarily banned for protocol violations`
  }

  /** Returns the members that are currently banned. */
  getBanned(atMs: number): ReadonlyArray<NodeId> {
    const members = [...this.members.values()]
    return members.filter(({ bannedUntilMs }) => bannedUntilMs > atMs).map(({ node }) => node)
  }

  /** The number of clients that are being tracked. */
  get clientCount(): number {
    return this.clients.size
  }

  /** Returns true if a quorum would remain after banning this member too. */
  private canBan({ node }: MemberState, atMs: number): boolean {
    const { system } = this.config
    const banned = RankSet.of(system.size, [node, ...this.getBanned(atMs)].map(system.rank))
    return system.quorum.has(banned.complement())
  }

  private throttle(member: MemberState, forMs: number, atMs: number, reason: string): void {
    if (atMs < member.throttledUntilMs) return
    const { policy } = this
    const { limits, penalize } = this.config
    member.throttledUntilMs = atMs + Math.max(forMs, limits.tickMs)
    this.counters.throttled++
    const event = policy.onSpam === "report" ? "peer misbehaving" : "peer throttled"
    this.report(member, atMs, event, `node ${member.node} ${reason}; ${FAULT_HINT}`)
    if (policy.onSpam === "report") return
    penalize({ kind: "throttle", member: member.node, untilMs: member.throttledUntilMs })
  }

  private report(member: MemberState, atMs: number, event: PenaltyEvent, line: string): void {
    if (atMs < (member.quietUntilMs.get(event) ?? 0)) return
    member.quietUntilMs.set(event, atMs + REPORT_INTERVAL_MS)
    this.config.report(line, { event, peer: member.node })
  }

  private addClient(sender: Sender, atMs: number): ClientState {
    const { limits } = this.config
    if (this.clients.size >= limits.clientLinksMax) this.evictClients(atMs)
    const rate = {
      messagesPerSecond: limits.clientMessagesPerSecond,
      bytesPerSecond: limits.clientBytesPerSecond,
      burstMs: limits.rateBurstMs
    }
    const [messages, refused] = [new RateLimiter(rate), new RateLimiter(rate)]
    const client = { messages, refused, quietUntilMs: 0 }
    this.clients.set(sender, client)
    return client
  }

  private evictClients(atMs: number): void {
    for (const [sender, { messages }] of this.clients)
      if (messages.isIdle(atMs)) this.clients.delete(sender)
    if (this.clients.size < this.config.limits.clientLinksMax) return
    const [oldest] = this.clients.keys()
    this.clients.delete(oldest!)
  }
}

/** Omits options that are `undefined`, so that they do not override the defaults. */
const omitUndefined = ({ onSpam, onFault }: PenaltyOptions): Partial<PenaltyPolicy> => ({
  ...(onSpam && { onSpam }),
  ...(onFault && { onFault })
})

const FAULT_HINT = "check its software version, and whether its host is compromised"
const NOT_BANNED_NOTE = "it stays connected, because this node needs links to a quorum"
