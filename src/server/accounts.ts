/**
 * Keeps one account for each member and client, which bounds the harm that the sender can do.
 *
 * An account has two balances:
 * - *Work* is what the sender's inputs have cost this node. Each tick repays some of it. While the
 *   sender owes too much, its inputs wait in order, and it is granted no flow-control credit.
 * - *Faults* are messages that no correct member sends. One is forgiven per second. A member with
 *   too many is banned, for twice as long each time.
 *
 * Work is counted and not timed, so the simulator reproduces every delay.
 *
 * Invariants:
 * - A correct member commits no faults, so it can only be delayed. None of its messages are lost.
 * - The members that are not banned always form a quorum.
 *
 * See docs/decisions/0021-penalties.md.
 */

import { assert } from "../base/assert.ts"
import { Fifo } from "../base/fifo.ts"
import type { Limits } from "../base/limits.ts"
import { type Memory, OVERHEAD } from "../base/memory.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { Clock } from "../base/ports.ts"
import { RankSet } from "../base/rankSet.ts"
import { RateLimiter } from "../base/rateLimiter.ts"
import { isControl } from "../link/sendQueue.ts"
import { getQuorumValue, type QuorumSystem } from "../quorum/QuorumSystem.ts"
import { getPayloadBytes, type Reply } from "../wire/messages/message.ts"
import type { Evidence } from "../wire/messages/signedMessage.ts"
import type { ExecutedTotals } from "./engine/replication/stateMachine.ts"
import {
  getInputBytes,
  type IncomingInput,
  type Route,
  type SentInput
} from "./engine/types/input.ts"
import type { Fault, Output, ReportSubject } from "./engine/types/output.ts"

/** How a node responds to members that violate the protocol. */
export interface PenaltyPolicy {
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
  /** Called for each new equivocation, regardless of the policy. */
  readonly onEvidence?: (evidence: Evidence) => void
  /** For the simulator: called for each fault. Returns whether it counts. */
  readonly countsFault?: (member: NodeId, fault: Fault) => boolean
}

/** The cost of each kind of work. One unit takes about a microsecond. */
export const WORK = { message: 20, byte: 1 / 150, varint: 1 / 10, hash: 5, signature: 200 } as const

/** How often a node handles a command, to verify, propose, vote on, log and execute it. */
const COMMAND_PASSES = 5
/** Wasted work counts this many times: a rejected input, an unread reply or a new link. */
const WASTE_FACTOR = 8
/** The multiple of `workPerTick` that the busy clients of a Byzantine group share. */
const CLIENTS_FACTOR = 5
/** The multiple for each client of a crash-tolerant group, which only stops a runaway client. */
const CRASH_CLIENT_FACTOR = 50
/**
 * A burst is admitted at this multiple of `workPerTick`, because a long pause would make the other
 * members suspect this node.
 */
const PEAK_FACTOR = 4
/** For how many ticks after its latest request a client makes the limit apply to other clients. */
const ACTIVE_TICKS = 200
/**
 * The limit on a member's waiting control messages, which flow control does not bound. A correct
 * member sends a few per tick.
 */
export const HELD_CONTROL_MAX = 16_384
/** The minimum interval between equal reports about one sender. */
const REPORT_INTERVAL_MS = 10_000

/** A member's ID, or a client's name. */
export type Sender = NodeId | string

type PenaltyEvent = "peer throttled" | "peer disconnected" | "peer misbehaving"

/**
 * `debt` and `peakDebt` are the two buckets of a two-rate meter.
 * @source Heinanen and Guerin, A Two Rate Three Color Marker, RFC 2698
 */
class Account {
  /** The work that has not been repaid yet. */
  debt = 0
  /** Like `debt`, but repaid at the peak rate. One input can cost the peak of several ticks. */
  peakDebt = 0
  /** What each tick repays in addition to `workPerTick`, as of the last tick. */
  share = 0
  /** The work since the last tick, and the part of it that replies have caused. */
  recent = 0
  recentReplies = 0
  /** See {@link ACTIVE_TICKS}. */
  activeTicks = 0
  readonly held = new Fifo<IncomingInput>()
  heldBytes = 0
  heldControl = 0
  readonly faults: RateLimiter
  bannedUntilMs = 0
  /** The duration of the latest ban, or 0 if every fault has been forgiven since. */
  banMs = 0
  readonly quietUntilMs = new Map<PenaltyEvent, number>()

  constructor({ faultsMax }: Limits) {
    this.faults = new RateLimiter({ bytesPerSecond: 1, burstMs: 1_000 * faultsMax })
  }

  get isActive(): boolean {
    return this.recent > 0 || this.activeTicks > 0
  }
}

export interface AccountsOptions extends PenaltyOptions {
  readonly system: QuorumSystem
  readonly limits: Limits
  readonly clock: Clock
  readonly memory: Memory
  /** Starts processing an input. It must {@link Accounts.charge} any further work. */
  readonly admit: (sender: Sender, input: IncomingInput) => void
  /** Closes the channel of a member that has been banned, or whose queue is full. */
  readonly disconnect: (member: NodeId, detail: string) => void
  /** Logs a line for the operator. `about` is given if the line concerns a member. */
  readonly report: (detail: string, about?: ReportSubject) => void
}

export class Accounts {
  readonly counters = {
    /** The ticks in which a member's inputs waited although it had spent its burst. */
    throttled: 0,
    refused: 0,
    faults: 0,
    disconnected: 0,
    /** The bans that were skipped because they would have left no quorum. */
    spared: 0
  }
  /** The number of waiting inputs. */
  held = 0
  private readonly options: AccountsOptions
  /** Every member, and the clients that have debt or are active. */
  private readonly accounts = new Map<Sender, Account>()
  private readonly clientsByRoute = new Map<Route, string>()
  private executedWork = 0
  /** The load in the last tick. */
  private load = { memberShare: 0, activeClients: 0, busyClients: 0 }

  constructor(options: AccountsOptions) {
    this.options = options
    for (const member of options.system.members) this.getAccount(member)
  }

  // ---------------------------------------------------------------- work

  /** Processes a member's input now, or queues it until the member has repaid enough. */
  fromMember(member: NodeId, input: IncomingInput): void {
    const account = this.getAccount(member)
    if (this.tryAdmit(member, account, input)) return
    this.hold(member, account, input)
    if (account.heldControl <= HELD_CONTROL_MAX) return
    const detail = `node ${member} ${CONTROL_FLOOD}`
    this.dropMember(member)
    this.report(member, "peer throttled", `${detail}; ${FAULT_HINT}`)
    this.options.disconnect(member, detail)
  }

  /**
   * Processes a client's input now, or queues it until the client has repaid enough.
   * @returns false if the client's queue is full, or if there is no room for its account
   */
  fromClient(client: string, input: Exclude<IncomingInput, { kind: "message" }>): boolean {
    if (this.accounts.has(client) || this.makeRoomForClient()) {
      const account = this.getAccount(client)
      account.activeTicks = ACTIVE_TICKS
      this.clientsByRoute.set(input.route, client)
      if (this.tryAdmit(client, account, input)) return true
      if (this.options.memory.admit(client, "message", OVERHEAD.message + getInputBytes(input))) {
        this.hold(client, account, input)
        return true
      }
      this.report(client, "peer throttled", `client ${client.slice(0, 8)} ${CLIENT_REFUSED}`)
    }
    this.counters.refused++
    return false
  }

  /**
   * @param input what caused the work. A message that this node has requested by digest counts only
   * against the peak rate. Otherwise, a Byzantine author could send costly messages to one correct
   * member over a long time, and that member would be throttled when it passes them on.
   */
  charge(sender: Sender, work: number, input?: IncomingInput): void {
    const account = this.getAccount(sender)
    if (!isRequestedByDigest(input)) account.debt += work
    account.peakDebt += work
    account.recent += work
  }

  /**
   * Charges the sender for the engine step that processed its input.
   * @param verifying the work of the signatures that the step's handlers verified
   */
  chargeStep(input: SentInput, outputs: ReadonlyArray<Output>, verifying: number): void {
    const sender = getSender(input)
    const last = outputs.at(-1)
    const work = verifying + (last?.kind === "work" ? WORK.varint * last.varints : 0)
    this.charge(sender, work, input)
    if (input.kind === "request" && outputs.some(isRejection))
      this.chargeRejected(sender, input, work + (input.request.proof ? WORK.signature : 0))
  }

  /** @param work what the input has cost so far, apart from its size */
  chargeRejected(sender: Sender, input: IncomingInput, work: number): void {
    const arrival = WORK.message + WORK.byte * getInputBytes(input)
    this.charge(sender, (WASTE_FACTOR - 1) * (arrival + work))
  }

  chargeReply(route: Route, reply: Reply, times = 1): void {
    const client = this.clientsByRoute.get(route)
    if (client === undefined) return
    const work = times * (WORK.message + WORK.byte * getPayloadBytes(reply))
    this.charge(client, work)
    this.getAccount(client).recentReplies += work
  }

  /** Charges a reply again, if it is discarded because the client is not reading. */
  chargeUnread(route: Route, reply: Reply): void {
    this.chargeReply(route, reply, WASTE_FACTOR - 1)
  }

  /** Charges a member for a new link, which gives it new credit and causes retransmissions. */
  chargeLink(member: NodeId): void {
    this.charge(member, WASTE_FACTOR * WORK.signature)
  }

  /** Whether the sender has spent its burst. */
  isInDebt(sender: Sender): boolean {
    const account = this.accounts.get(sender)
    return account !== undefined && this.hasSpentBurst(account)
  }

  /**
   * Whether the client's admitted requests have had such large replies that the node must reject
   * the remainder. The size of a reply is unknown when its request is admitted.
   */
  isOverrun(client: Sender): boolean {
    const account = this.accounts.get(client)
    return account !== undefined && account.recentReplies > PEAK_FACTOR * this.getPeak(account)
  }

  /** Whether any of the sender's inputs are waiting. */
  isHolding(sender: Sender): boolean {
    return this.held > 0 && (this.accounts.get(sender)?.held.length ?? 0) > 0
  }

  /** Drops the waiting inputs from a member's old link, which the member will retransmit. */
  dropMember(member: NodeId): void {
    const account = this.getAccount(member)
    this.charge(member, WORK.byte * account.heldBytes)
    this.held -= account.held.length
    account.held.clear()
    account.heldBytes = 0
    account.heldControl = 0
  }

  forgetRoute(route: Route): void {
    this.clientsByRoute.delete(route)
  }

  /** Repays debts, and admits the waiting inputs that are now covered. */
  tick(executed: ExecutedTotals): void {
    this.measureLoad(executed)
    for (const [sender, account] of this.accounts) {
      account.share = this.computeShare(sender, account)
      account.debt = Math.max(0, account.debt - this.options.limits.workPerTick - account.share)
      account.peakDebt = Math.max(0, account.peakDebt - this.getPeak(account))
      account.recent = 0
      account.recentReplies = 0
      account.activeTicks = Math.max(0, account.activeTicks - 1)
      while (account.held.length > 0 && this.hasBudget(account)) {
        const input = account.held.shift()!
        this.countHeld(sender, account, -1, input)
        this.admit(sender, input)
      }
      if (typeof sender === "string") {
        if (account.debt + account.peakDebt === 0 && !account.isActive) this.accounts.delete(sender)
      } else if (account.held.length > 0 && this.hasSpentBurst(account)) {
        this.counters.throttled++
        this.report(sender, "peer throttled", `node ${sender} ${OVER_BUDGET}; ${FAULT_HINT}`)
      }
    }
  }

  /**
   * A member may cause as much work as the clients' requests and one correct member together. That
   * includes the executed requests that this node never received from their clients, so a leader
   * that forwards requests stays within its budget, whatever the clients do.
   */
  private measureLoad({ commands, bytes, varints }: ExecutedTotals): void {
    const { system, limits } = this.options
    const byRank: Array<[number, number]> = []
    let [clientsWork, activeClients, busyClients] = [0, 0, 0]
    for (const [sender, account] of this.accounts) {
      if (typeof sender === "number") byRank.push([system.rank(sender), account.recent])
      else if (account.isActive) {
        clientsWork += account.recent
        activeClients++
        if (account.recent > limits.workPerTick || account.held.length > 0) busyClients++
      }
    }
    const memberWork = getQuorumValue(system.oneCorrect, system.size, byRank) ?? 0
    const executedWork =
      (WORK.message + WORK.signature) * commands +
      WORK.byte * bytes +
      COMMAND_PASSES * WORK.varint * varints
    const memberShare = Math.max(clientsWork, executedWork - this.executedWork) + memberWork
    this.executedWork = executedWork
    this.load = { memberShare, activeClients, busyClients }
  }

  private computeShare(sender: Sender, account: Account): number {
    const { memberShare, activeClients, busyClients } = this.load
    const { system, limits } = this.options
    const isByzantine = system.model === "byzantine"
    if (typeof sender === "number") return isByzantine ? memberShare : Number.POSITIVE_INFINITY
    if (activeClients === (account.isActive ? 1 : 0)) return Number.POSITIVE_INFINITY
    const factor = isByzantine ? CLIENTS_FACTOR / Math.max(1, busyClients) : CRASH_CLIENT_FACTOR
    return factor * limits.workPerTick
  }

  private getPeak({ share }: Account): number {
    return PEAK_FACTOR * this.options.limits.workPerTick + share
  }

  private hasSpentBurst({ debt, share }: Account): boolean {
    return debt > this.options.limits.workBurst + share
  }

  private hasBudget(account: Account): boolean {
    return !this.hasSpentBurst(account) && account.peakDebt <= this.getPeak(account)
  }

  /**
   * Evicts the oldest client that has no waiting inputs, if the table is full. Refusing new clients
   * would let an attacker lock them out. It gains nothing from an eviction, as new keys are free.
   */
  private makeRoomForClient(): boolean {
    if (this.accounts.size - this.options.system.size < this.options.limits.addressesMax)
      return true
    for (const [sender, { held }] of this.accounts)
      if (typeof sender === "string" && held.length === 0) return this.accounts.delete(sender)
    return false
  }

  private tryAdmit(sender: Sender, account: Account, input: IncomingInput): boolean {
    if (account.held.length > 0 || !this.hasBudget(account)) return false
    this.admit(sender, input)
    return true
  }

  private admit(sender: Sender, input: IncomingInput): void {
    const isCommand = input.kind === "request" && input.request.proof !== undefined
    const bytes = (isCommand ? COMMAND_PASSES : 1) * getInputBytes(input)
    this.charge(sender, WORK.message + WORK.byte * bytes, input)
    this.options.admit(sender, input)
  }

  private hold(sender: Sender, account: Account, input: IncomingInput): void {
    account.held.push(input)
    this.countHeld(sender, account, 1, input)
  }

  private countHeld(sender: Sender, account: Account, sign: 1 | -1, input: IncomingInput): void {
    this.held += sign
    const bytes = sign * (OVERHEAD.message + getInputBytes(input))
    account.heldBytes += bytes
    assert(this.held >= 0 && account.heldBytes >= 0, "an admitted input must have been held")
    if (typeof sender === "string") this.options.memory.charge(sender, "messages", bytes)
    else if (input.kind === "message" && isControl(input.message)) account.heldControl += sign
  }

  // ---------------------------------------------------------------- faults

  /**
   * Records a member's fault, and applies the `onFault` policy if it has committed too many.
   * @returns whether the node still tolerates the member's faults
   */
  recordFault(member: NodeId, fault: Fault, evidence?: Evidence): boolean {
    const { system, limits, clock, onEvidence, countsFault } = this.options
    const account = this.accounts.get(member)
    if (account === undefined) return true
    if (countsFault?.(member, fault) === false) return true
    this.counters.faults++
    if (evidence !== undefined) onEvidence?.(evidence)
    const atMs = clock.nowMs()
    if (account.faults.isIdle(atMs)) account.banMs = 0
    if (account.faults.take(1, atMs) === 0) return true
    if (this.isBanned(member)) return false
    const detail = `node ${member} keeps violating the protocol (last violation: ${fault})`
    const { onFault = system.model === "crash" ? "report" : "disconnect" } = this.options
    if (onFault === "report") this.report(member, "peer misbehaving", `${detail}; ${FAULT_HINT}`)
    else if (this.isNeededForQuorum(member)) {
      this.counters.spared++
      this.report(member, "peer misbehaving", `${detail}; ${NOT_BANNED_NOTE}`)
    } else {
      account.banMs = Math.min(2 * account.banMs || limits.penaltyMsMin, limits.penaltyMsMax)
      account.bannedUntilMs = atMs + account.banMs
      this.counters.disconnected++
      this.report(member, "peer disconnected", `${detail}; it is banned for ${account.banMs} ms`)
      this.options.disconnect(member, detail)
    }
    return false
  }

  isBanned(member: NodeId): boolean {
    return (this.accounts.get(member)?.bannedUntilMs ?? 0) > this.options.clock.nowMs()
  }

  /** Returns the reason to reject a new channel. It is constant, so that its log line is merged. */
  getRefusal(member: NodeId): string | undefined {
    if (this.isBanned(member)) return `node ${member} is temporarily banned for protocol violations`
    // A new channel would give the member new credit.
    return this.isInDebt(member) ? `node ${member} ${OVER_BUDGET}` : undefined
  }

  private isNeededForQuorum(member: NodeId): boolean {
    const { system } = this.options
    const others = system.members.filter((it) => it !== member && !this.isBanned(it))
    return !system.quorum.has(RankSet.of(system.size, others.map(system.rank)))
  }

  private report(sender: Sender, event: PenaltyEvent, line: string): void {
    const { quietUntilMs } = this.getAccount(sender)
    const atMs = this.options.clock.nowMs()
    if (atMs < (quietUntilMs.get(event) ?? 0)) return
    quietUntilMs.set(event, atMs + REPORT_INTERVAL_MS)
    this.options.report(line, typeof sender === "number" ? { event, peer: sender } : undefined)
  }

  private getAccount(sender: Sender): Account {
    let account = this.accounts.get(sender)
    if (account === undefined) {
      account = new Account(this.options.limits)
      account.share = this.computeShare(sender, account)
      this.accounts.set(sender, account)
    }
    return account
  }
}

/** The standard clients of a node share one route, and therefore one account. */
const getSender = (input: SentInput): Sender =>
  input.kind === "message" ? input.from : (input.client ?? "")

/** If the node has not requested such a message, `SequenceCheck` has made it a fault. */
const isRequestedByDigest = (input: IncomingInput | undefined): boolean =>
  input?.kind === "message" && input.message.kind === "phase" && input.message.sequence === 0

const isRejection = (output: Output): boolean =>
  output.kind === "reply" && output.reply.code !== undefined

const OVER_BUDGET = "is exceeding its work budget"
const CLIENT_REFUSED = `${OVER_BUDGET}, so its requests are being rejected; reduce the request rate`
const CONTROL_FLOOD = `${OVER_BUDGET} with control messages, so its channel was closed`
const FAULT_HINT = "check its software version, and whether its host is compromised"
const NOT_BANNED_NOTE = "it stays connected, because this node needs links to a quorum"
