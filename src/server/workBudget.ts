/**
 * Bounds the share of a node's CPU time that one member or client of a Byzantine group can take.
 *
 * The size of a message says little about its cost, so the node counts the work that the message
 * causes: its bytes, the numbers that are decoded from it, and its signatures. The count needs no
 * clock, so the simulator reproduces it.
 *
 * Each tick adds `workPerTick` to every sender's budget, plus an amount that grows with the load:
 * - A member may cause as much work as the clients' requests and one correct member together. That
 *   includes the executed requests that this node never received from their clients, so a leader
 *   that forwards requests stays within its budget, whatever the clients do.
 * - The clients that exceed `workPerTick` share a fixed amount. A client has no limit while it is
 *   the only one.
 *
 * Invariant: a member that is over its budget is only delayed. Its inputs wait in order, and it is
 * granted no flow-control credit until they have been admitted. The same holds for a client, but a
 * client's request can also be rejected; see `fromClient` and `isOverrun`.
 */

import { assert } from "../base/assert.ts"
import { withinFairShare } from "../base/fairShare.ts"
import { Fifo } from "../base/fifo.ts"
import type { Limits } from "../base/limits.ts"
import type { NodeId } from "../base/NodeId.ts"
import { getQuorumValue, type QuorumSystem } from "../quorum/QuorumSystem.ts"
import { getPayloadBytes, type Reply } from "../wire/messages/message.ts"
import type { ExecutedTotals } from "./engine/replication/stateMachine.ts"
import {
  getInputBytes,
  type IncomingInput,
  type Route,
  type SentInput
} from "./engine/types/input.ts"
import type { Output } from "./engine/types/output.ts"

/** The cost of each kind of work. One unit takes about a microsecond. */
export const WORK = { message: 20, byte: 1 / 150, varint: 1 / 10, hash: 5, signature: 200 } as const

/** For how many ticks after its latest request a client makes the limit apply to other clients. */
const ACTIVE_TICKS = 200
/** The multiple of `workPerTick` that the busy clients share. */
const CLIENTS_FACTOR = 5
/** A rejected request or an unread reply counts this many times. A correct client causes few. */
const REJECTED_FACTOR = 8
/** A signed request's bytes count this many times: a node verifies, logs and executes them. */
const SIGNED_FACTOR = 5
/** How often a node decodes a command: to validate the request and the proposal, and to execute. */
const DECODINGS = 4
/**
 * A burst is admitted at this multiple of `workPerTick`, because a long pause would make the other
 * members suspect this node.
 */
const PEAK_FACTOR = 4
/** The memory of a waiting input, in addition to its payload. */
const HELD_BYTES = 256

/** A member's ID, or a client's name. */
export type Sender = NodeId | string

interface Account {
  /** The work that has been charged and not yet earned. */
  debt: number
  /** Like `debt`, but earned at the peak rate. One input can cost the peak of several ticks. */
  peakDebt: number
  /** The work that has been charged since the last tick. */
  recent: number
  /** The part of `recent` that was known when the inputs were admitted. */
  foreseen: number
  /** The part of the budget that grows with the load, as of the last tick. */
  share: number
  /** See {@link ACTIVE_TICKS}. */
  activeTicks: number
  readonly held: Fifo<IncomingInput>
  heldBytes: number
}

export interface WorkBudgetOptions {
  readonly system: QuorumSystem
  readonly limits: Limits
  /** Starts processing an input. It must {@link WorkBudget.charge} any further work. */
  readonly admit: (sender: Sender, input: IncomingInput) => void
  /** Called on each tick in which a member's inputs wait although it has spent its burst. */
  readonly onDelay: (member: NodeId) => void
}

export class WorkBudget {
  /** The number of waiting inputs. */
  held = 0
  private readonly options: WorkBudgetOptions
  /** The senders that have debt or are active. Each has recently cost the node some work. */
  private readonly accounts = new Map<Sender, Account>()
  private readonly clientsByRoute = new Map<Route, string>()
  /** The work charged when each relayed message was admitted, for {@link refundRelayed}. */
  private readonly relayedWork = new WeakMap<object, number>()
  private clientsHeldBytes = 0
  private executedWork = 0
  /** The load in the last tick. */
  private load = { memberShare: 0, activeClients: 0, busyClients: 0 }

  constructor(options: WorkBudgetOptions) {
    this.options = options
  }

  /** Processes a member's input now, or queues it. Flow control bounds the length of the queue. */
  fromMember(member: NodeId, input: IncomingInput): void {
    const account = this.getAccount(member)
    if (!this.tryAdmit(member, account, input)) this.hold(member, account, input)
  }

  /**
   * Processes a client's input now, or queues it until the client has earned more budget.
   * @returns false if the client's queue or the table of senders is full
   */
  fromClient(client: string, input: Exclude<IncomingInput, { kind: "message" }>): boolean {
    const isFull = this.accounts.size >= this.options.limits.addressesMax
    if (isFull && !this.accounts.has(client)) return false
    const account = this.getAccount(client)
    account.activeTicks = ACTIVE_TICKS
    this.clientsByRoute.set(input.route, client)
    if (this.tryAdmit(client, account, input)) return true
    const { unverifiedBytesMax } = this.options.limits
    const fits = withinFairShare(this.clientsHeldBytes, unverifiedBytesMax, () => account.heldBytes)
    if (fits) this.hold(client, account, input)
    return fits
  }

  charge(sender: Sender, work: number): void {
    const account = this.getAccount(sender)
    account.debt += work
    account.peakDebt += work
    account.recent += work
  }

  /**
   * Charges the sender for the engine step that processed its input.
   * @param verifying the work of the signatures that the step's handlers verified
   */
  chargeStep(input: SentInput, outputs: ReadonlyArray<Output>, verifying: number): void {
    const sender = getSender(input)
    const report = outputs.findLast((output) => output.kind === "work")
    const work = verifying + WORK.varint * (report?.varints ?? 0)
    this.charge(sender, work)
    if (report?.hasSupplied === true) this.refundRelayed(sender, input, work)
    if (input.kind !== "request") return
    if (outputs.some((it) => it.kind === "reply" && it.reply.code !== undefined))
      this.chargeRejected(sender, input, work + (input.request.proof ? WORK.signature : 0))
  }

  /** @param work what the request has cost so far, apart from its size */
  chargeRejected(client: Sender, input: IncomingInput, work: number): void {
    this.charge(client, (REJECTED_FACTOR - 1) * (getArrivalWork(input) + work))
  }

  /**
   * Cancels the debt for another author's message that this node needed, so that only the peak rate
   * limits such messages. A Byzantine author could otherwise send costly messages to one correct
   * member over a long time, and that member would be throttled when it passes them on.
   * @param work what the message has cost since its admission
   */
  refundRelayed(member: Sender, input: object, work: number): void {
    const account = this.getAccount(member)
    account.debt = Math.max(0, account.debt - work - (this.relayedWork.get(input) ?? 0))
  }

  chargeReply(route: Route, reply: Reply, times = 1): void {
    const client = this.clientsByRoute.get(route)
    if (client !== undefined)
      this.charge(client, times * (WORK.message + WORK.byte * getPayloadBytes(reply)))
  }

  /** Charges a reply again, if it is discarded because the client is not reading. */
  chargeUnread(route: Route, reply: Reply): void {
    this.chargeReply(route, reply, REJECTED_FACTOR - 1)
  }

  /** Whether the member has used up its burst. */
  isInDebt(member: NodeId): boolean {
    const account = this.accounts.get(member)
    return account !== undefined && this.hasSpentBurst(account)
  }

  /**
   * Whether the node may request messages from the member. The member's votes wait behind the
   * answers, and those that this node does not need count against its budget.
   */
  canFetchFrom(member: NodeId): boolean {
    const debt = this.accounts.get(member)?.debt ?? 0
    return !this.isHolding(member) && debt <= this.options.limits.workBurst / 2
  }

  /**
   * Whether the client's admitted requests cost so much that the node must reject the remainder.
   * Small requests can have large replies, whose size was unknown when they were admitted.
   */
  isOverrun(client: Sender): boolean {
    const account = this.accounts.get(client)
    if (account === undefined) return false
    return account.recent - account.foreseen > PEAK_FACTOR * this.getPeak(account)
  }

  /** Whether any of the sender's inputs are waiting. */
  isHolding(sender: Sender): boolean {
    return this.held > 0 && (this.accounts.get(sender)?.held.length ?? 0) > 0
  }

  /** Drops the waiting inputs from a member's old link, which the member will retransmit. */
  dropMember(member: NodeId): void {
    const account = this.accounts.get(member)
    if (account === undefined) return
    this.charge(member, WORK.byte * account.heldBytes)
    this.held -= account.held.length
    account.held.clear()
    account.heldBytes = 0
  }

  forgetRoute(route: Route): void {
    this.clientsByRoute.delete(route)
  }

  /** Refills the budgets, and admits the waiting inputs that they cover. */
  tick({ commands, bytes, varints }: ExecutedTotals): void {
    const { system, limits } = this.options
    const byRank: Array<[number, number]> = []
    let [clientsWork, activeClients, busyClients] = [0, 0, 0]
    for (const [sender, account] of this.accounts) {
      if (typeof sender === "number") byRank.push([system.rank(sender), account.recent])
      else if (isActive(account)) {
        clientsWork += account.recent
        activeClients++
        if (account.recent > limits.workPerTick || account.held.length > 0) busyClients++
      }
    }
    const memberWork = getQuorumValue(system.oneCorrect, system.size, byRank) ?? 0
    const executedWork =
      (WORK.message + WORK.signature) * commands +
      WORK.byte * bytes +
      DECODINGS * WORK.varint * varints
    const memberShare = Math.max(clientsWork, executedWork - this.executedWork) + memberWork
    this.executedWork = executedWork
    this.load = { memberShare, activeClients, busyClients }
    for (const [sender, account] of this.accounts) {
      account.share = this.computeShare(sender, account)
      account.debt = Math.max(0, account.debt - limits.workPerTick - account.share)
      account.peakDebt = Math.max(0, account.peakDebt - this.getPeak(account))
      account.recent = 0
      account.foreseen = 0
      account.activeTicks = Math.max(0, account.activeTicks - 1)
      this.admitHeld(sender, account)
      if (typeof sender === "number" && account.held.length > 0 && this.hasSpentBurst(account))
        this.options.onDelay(sender)
      if (account.debt + account.peakDebt === 0 && !isActive(account)) this.accounts.delete(sender)
    }
  }

  private computeShare(sender: Sender, account: Account): number {
    const { memberShare, activeClients, busyClients } = this.load
    if (typeof sender === "number") return memberShare
    if (activeClients === (isActive(account) ? 1 : 0)) return Number.POSITIVE_INFINITY
    return (CLIENTS_FACTOR * this.options.limits.workPerTick) / Math.max(1, busyClients)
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

  private tryAdmit(sender: Sender, account: Account, input: IncomingInput): boolean {
    if (account.held.length > 0 || !this.hasBudget(account)) return false
    this.admit(sender, account, input)
    return true
  }

  private admit(sender: Sender, account: Account, input: IncomingInput): void {
    const { recent } = account
    const isSigned = input.kind === "request" && input.request.proof !== undefined
    this.charge(sender, getArrivalWork(input, isSigned ? SIGNED_FACTOR : 1))
    this.options.admit(sender, input)
    account.foreseen += account.recent - recent
    if (input.kind === "message" && input.message.kind === "phase" && input.message.sequence === 0)
      this.relayedWork.set(input, account.recent - recent)
  }

  private admitHeld(sender: Sender, account: Account): void {
    while (account.held.length > 0 && this.hasBudget(account)) {
      const input = account.held.shift()!
      this.countHeld(sender, account, -1, input)
      this.admit(sender, account, input)
    }
  }

  private hold(sender: Sender, account: Account, input: IncomingInput): void {
    account.held.push(input)
    this.countHeld(sender, account, 1, input)
  }

  private countHeld(sender: Sender, account: Account, sign: 1 | -1, input: IncomingInput): void {
    this.held += sign
    const bytes = sign * (HELD_BYTES + getInputBytes(input))
    account.heldBytes += bytes
    assert(this.held >= 0 && account.heldBytes >= 0, "an admitted input must have been held")
    if (typeof sender === "string") this.clientsHeldBytes += bytes
  }

  private getAccount(sender: Sender): Account {
    let account = this.accounts.get(sender)
    if (account === undefined) {
      account = {
        debt: 0,
        peakDebt: 0,
        recent: 0,
        foreseen: 0,
        share: 0,
        activeTicks: 0,
        held: new Fifo(),
        heldBytes: 0
      }
      account.share = this.computeShare(sender, account)
      this.accounts.set(sender, account)
    }
    return account
  }
}

/** The standard clients of a node share one route, and therefore one budget. */
const getSender = (input: SentInput): Sender =>
  input.kind === "message" ? input.from : (input.client ?? "")

const getArrivalWork = (input: IncomingInput, bytesFactor = 1): number =>
  WORK.message + bytesFactor * WORK.byte * getInputBytes(input)

const isActive = ({ recent, activeTicks }: Account): boolean => recent > 0 || activeTicks > 0
