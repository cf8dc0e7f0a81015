/**
 * Client sessions, which provide at-most-once execution in bounded memory.
 *
 * A client numbers its calls consecutively within a session, and keeps at most a window of them in
 * flight. A node caches each final reply so that it can answer a retry without executing the call
 * again. Every request carries `ackedBelow`, which tells the node which replies it may discard.
 *
 * Invariants:
 * - A finished call stays finished, even after its reply is acknowledged or dropped to free memory.
 * - Acknowledgment does not finish a call, because other members may still need this node's votes.
 * - A call in which the node has abstained is unfinished, but its handler never runs again.
 * - Every open call, instance and cached reply is charged to its client's account (memory.ts).
 * - An evicted session never reopens. A session's key contains its opening time, and eviction
 *   raises the expiry watermark to at least that time.
 *
 * @source Lee et al., Implementing linearizability at large scale and low latency (RIFL), SOSP 2015
 */

import { assert } from "../../../base/assert.ts"
import { NO_BYTES } from "../../../base/bytes.ts"
import { copyStart } from "../../../base/errorMessage.ts"
import { IndexRanges } from "../../../base/indexRanges.ts"
import type { Limits } from "../../../base/limits.ts"
import { getInstanceBytes, Memory, OVERHEAD, type Work } from "../../../base/memory.ts"
import { RingMap } from "../../../base/ringMap.ts"
import { COUNT_MAX, formatLane, getOpenedMs, type LaneKey } from "../../../wire/messages/laneKey.ts"
import type { RelayedIdentity } from "../../../wire/messages/message.ts"
import type { CallState } from "../handlers/method.ts"
import type { FinalReply } from "../types/reply.ts"
import type { SessionEntry, WalEntry } from "../types/walRecord.ts"
import { type Instance, Lane } from "../voting/lanes.ts"
import { VoteBudget } from "../voting/voteBudget.ts"

/** So much of an error fits in the memory that is charged for a record. */
const ABSTAINED_DETAIL_MAX = 64

/**
 * One client's numbered calls. A session is a lane (lanes.ts), with one instance per multiparty
 * call. An index below `ackedBelow` is unfinished if and only if it is in `late`.
 */
export class Session extends Lane {
  readonly openedMs: number
  /** The local time at which a request created the session on this node. */
  sinceMs = 0
  /** The local time of the latest request, and the highest index that any request has had. */
  usedMs = 0
  highest = 0
  /** The local time at which `ackedBelow` last rose, or else that of the first request. */
  ackedMs = 0
  /** The last call that was admitted as the oldest. Only one call at a time has that privilege. */
  favored = 0
  ackedBelow = 1
  /** The cached final replies at or above `ackedBelow`, and the errors of the `abstained` calls. */
  readonly replies: RingMap<FinalReply>
  /** The unfinished calls whose handlers have failed, with the start of each error's detail. */
  readonly abstained = new Map<number, string>()
  /** The calls that this node has given up. A peer that still votes in one is told again. */
  readonly abandoned = new Set<number>()
  /** The last `window` multiparty calls for which the account had no room. */
  readonly refused = new Set<number>()
  /**
   * The highest call that this node has given up without having seen a vote, or 0. Most likely no
   * node has voted in it, so the peers are told only if a vote that old arrives after all.
   */
  lastForgotten = 0
  /** The owner. Its name is empty while the session is known only from peers or the WAL. */
  client: Client
  /** The account that pays for the cached replies and the records. */
  account = ""
  private replyBytes = 0
  /** The charge for the records: the ranges in `late`, and the abstained and abandoned calls. */
  recordBytes = 0
  /** The records that are next to be forgotten, and since when they have existed. */
  aging: { readonly sinceMs: number; readonly below: number } | undefined
  /** The open calls that have no phases (`rpc` and `quorum` methods). */
  readonly running: RingMap<CallState>
  /** The highest `ackedBelow` that each peer has reported, by rank. */
  readonly ackedByPeer: Array<number>
  /** The unfinished indexes below `ackedBelow`. They still accept votes. */
  private readonly late = new IndexRanges()
  /** Whether the session holds only calls without phases. */
  readonly isLocal: boolean
  private readonly owner: Sessions

  constructor(key: LaneKey, isLocal: boolean, members: number, owner: Sessions) {
    super(key, owner.limits.windowCalls)
    const { window } = this
    this.isLocal = isLocal
    this.owner = owner
    this.client = new Client("", owner.getCaller(""))
    this.openedMs = getOpenedMs(key)
    this.replies = new RingMap(window)
    this.running = new RingMap(window)
    this.ackedByPeer = new Array<number>(members).fill(1)
  }

  /** Returns the entries for a checkpoint. */
  entries(): ReadonlyArray<WalEntry> {
    const { key: session, ackedBelow, lastForgotten, replies, abstained, open } = this
    const unfinished = [...this.late.bounds]
    const abandoned = [...this.abandoned].sort((a, b) => a - b)
    const entries: Array<WalEntry> = [
      { kind: "session", session, ackedBelow, unfinished, abandoned, lastForgotten }
    ]
    for (const [index, reply] of replies)
      if (!abstained.has(index)) entries.push({ kind: "final", session, index, ...reply })
    for (const [index, detail] of abstained) {
      const error = index < ackedBelow ? { ...REPLY_DELETED, detail } : replies.get(index)
      entries.push({ kind: "abstained", session, index, ...(error ?? REPLY_DELETED) })
    }
    for (const { index, endedSteps = [], voted = [] } of open.values()) {
      for (const step of endedSteps) entries.push({ kind: "stepEnded", session, index, step })
      entries.push(...voted)
    }
    return entries
  }

  override get fingerprint(): ReadonlyArray<unknown> {
    const { ackedBelow, late, replies, abstained } = this
    const cached = replies.keys().map((index) => [index, replies.get(index)])
    const sets = [abstained.keys(), this.abandoned, this.refused].map((set) => [...set].sort())
    return [...super.fingerprint, ackedBelow, cached, [...late.bounds], ...sets]
  }

  restore({ ackedBelow, unfinished, abandoned, lastForgotten }: SessionEntry): void {
    this.ackedBelow = ackedBelow
    this.lastForgotten = lastForgotten
    this.late.bounds = [...unfinished]
    for (const index of abandoned) this.abandoned.add(index)
    this.advance()
  }

  /** Includes acknowledged calls that are unfinished, for which members may still need votes. */
  override get lowest(): number {
    return this.late.rangeCount > 0 ? this.late.bounds[0]! : this.lowWatermark
  }

  protected override skipFinished(from: number): number {
    return this.late.next(from) ?? Math.max(from, this.lowWatermark)
  }

  override isFinished(index: number): boolean {
    return index < this.ackedBelow ? !this.late.has(index) : this.hasFinalReply(index)
  }

  /** Returns true if the call's handler must not run, because the call has finished or failed. */
  isAnswered(index: number): boolean {
    return this.isFinished(index) || this.abstained.has(index)
  }

  private hasFinalReply(index: number): boolean {
    return this.replies.has(index) && (this.abstained.size === 0 || !this.abstained.has(index))
  }

  /** Finishes a call, and caches its reply unless the client has already acknowledged the call. */
  finish(index: number, reply: FinalReply): void {
    assert(!this.isFinished(index), "a call must have only one final reply")
    assert(index < this.ackedBelow + this.window, "cached replies must fit in the window")
    const instance = this.open.get(index)
    let freedBytes = instance?.payer === this.client.name ? instance.bytes : 0
    if (this.close(index, true) !== undefined) freedBytes += OVERHEAD.call
    if (reply.code === "epoch_ended") this.lastForgotten = Math.max(this.lastForgotten, index)
    if (this.abstained.size > 0 && this.abstained.delete(index)) this.forget(index)
    if (index < this.ackedBelow) this.late.delete(index)
    else this.cache(index, reply, freedBytes)
    this.advance()
  }

  /** Releases a call's request and caches its handler's error, but leaves the call unfinished. */
  abstain(index: number, error: FinalReply): void {
    assert(!this.isAnswered(index), "a call's handler must fail only once")
    const instance = this.open.get(index)
    if (instance?.call !== undefined) {
      this.endCall(instance.call, true)
      instance.call = undefined
    }
    this.abstained.set(index, copyStart(error.detail ?? "", ABSTAINED_DETAIL_MAX))
    if (index >= this.ackedBelow) this.cache(index, error, OVERHEAD.call)
    this.chargeRecords()
  }

  markAbandoned(index: number): void {
    this.abandoned.add(index)
    this.chargeRecords()
  }

  /** @param freedBytes what the call has held. A reply that takes no more is always cached. */
  private cache(index: number, reply: FinalReply, freedBytes: number): void {
    const bytes = getReplyBytes(reply)
    const fits = bytes <= freedBytes || this.owner.reclaim(this, "reply", bytes, this.account)
    this.replies.set(index, fits ? reply : REPLY_DELETED)
    if (fits) this.chargeReplies(bytes)
  }

  private chargeReplies(bytes: number): void {
    this.replyBytes += bytes
    this.owner.memory.charge(this.account, "replies", bytes)
  }

  /** The number of records that the account pays for. The first two windows of them are free. */
  get excessRecords(): number {
    const count = this.late.rangeCount + this.abstained.size + this.abandoned.size
    return Math.max(0, count - 2 * this.window)
  }

  private chargeRecords(bytes = OVERHEAD.record * this.excessRecords): void {
    if (bytes === this.recordBytes) return
    this.owner.memory.charge(this.account, "calls", bytes - this.recordBytes)
    this.recordBytes = bytes
  }

  /** Moves the charges for the replies and the records to this account. */
  chargeTo(account: string): void {
    if (account === this.account) return
    const { replyBytes } = this
    this.chargeReplies(-replyBytes)
    this.chargeRecords(0)
    this.account = account
    this.chargeReplies(replyBytes)
    this.chargeRecords()
  }

  /** Whether the session holds replies, but no call whose request could acknowledge them. */
  get hasIdleReplies(): boolean {
    return this.replyBytes > 0 && this.open.size + this.running.size === 0
  }

  /** Charges an open instance's client until the instance closes. A negative amount is a refund. */
  chargeInstance(instance: Instance, bytes: number): void {
    instance.bytes += bytes
    this.owner.memory.charge(instance.payer, "calls", bytes)
  }

  /** The client pays for this node's vote, which is retained encoded and decoded. */
  override chargeOwnVote(instance: Instance, bytes: number): void {
    this.chargeInstance(instance, 2 * bytes)
  }

  /** Charges an open call as a waiting read from now on. */
  chargeAsRead(call: CallState): void {
    this.chargeCall(call, -1)
    call.memoryKind = "reads"
    this.chargeCall(call, 1)
  }

  private chargeCall(call: CallState, sign: 1 | -1): void {
    const bytes = getCallBytes(call.bytes, call.memoryKind)
    this.owner.memory.charge(call.client, call.memoryKind, sign * bytes)
  }

  /** The WAL names no client, and the calls of all clients would overfill one account. */
  get replayAccount(): string {
    return `session ${formatLane(this.key)}`
  }

  /** Moves the session's replies and instances to the account of its client. */
  assignClient(client: Client): void {
    assert(this.client.name === "", "a session's client must never change")
    this.client = client
    client.sessions++
    this.chargeTo(client.name)
    for (const instance of this.open.values()) {
      // A relayed request stays charged to the shared account. Its instance must stay there too,
      // because eviction looks for an account's calls among the instances that it pays for.
      if (instance.payer === instance.call?.client) continue
      const { bytes } = instance
      this.chargeInstance(instance, -bytes)
      if (instance.payer === "" || instance.payer === this.replayAccount)
        instance.payer = client.name
      this.chargeInstance(instance, bytes)
    }
  }

  /** Opens a call, whose request is charged until it closes. */
  beginCall(call: CallState): void {
    assert(!this.isFinished(call.index), "a finished call must not reopen")
    assert(this.call(call.index) === undefined, "an index must have only one open call")
    assert(this.inWindow(call.index), "a call must open within the window")
    this.chargeCall(call, 1)
    assert(
      this.isLocal === (call.method.call !== "multiparty"),
      "a session must be local exactly if its calls have no phases"
    )
    if (call.method.call === "multiparty") return
    this.owner.openCount++
    this.running.set(call.index, call)
  }

  /** @param payer the account to charge, if the instance is new */
  override instance(index: number, payer = this.client.name): Instance {
    assert(!this.isLocal, "a local session must have no instances")
    const instance = super.instance(index)
    if (instance.bytes > 0) return instance
    this.owner.openCount++
    instance.payer = payer
    this.chargeInstance(instance, this.owner.instanceBytes)
    return instance
  }

  /** Refunds everything that an evicted session holds. */
  release(): void {
    for (const call of this.calls()) this.endCall(call, false)
    for (const instance of this.open.values()) this.endInstance(instance)
    this.owner.voteBudget.forget(this)
    this.owner.openCount -= this.open.size + this.running.size
    this.chargeRecords(0)
    this.chargeReplies(-this.replyBytes)
  }

  /** Replaces the cached replies with tombstones, which still prevent reexecution. */
  deleteReplies(): void {
    if (this.replyBytes === 0) return
    for (const [index] of this.replies) this.replies.set(index, REPLY_DELETED)
    this.chargeReplies(-this.replyBytes)
  }

  /** Frees a call and its instance, without finishing the call. */
  close(index: number, isAnswered: boolean): CallState | undefined {
    const instance = this.open.get(index)
    const call = this.call(index)
    if (instance !== undefined) this.endInstance(instance)
    if (call !== undefined) this.endCall(call, isAnswered)
    if (instance !== undefined || call !== undefined) this.owner.openCount--
    assert(this.owner.openCount >= 0, "the node's count of open calls must not be negative")
    this.open.delete(index)
    this.running.delete(index)
    return call
  }

  private endCall(call: CallState, isAnswered: boolean): void {
    this.chargeCall(call, -1)
    call.method.protocol.calls.delete(call, isAnswered)
  }

  private endInstance(instance: Instance): void {
    instance.ended = true
    this.chargeInstance(instance, -instance.bytes)
    this.owner.voteBudget.release(instance)
  }

  /**
   * Discards the replies below `below`, which the client no longer needs. Calls with phases stay
   * unfinished, however far the client jumps. Any other call ends, unless its Effect is running.
   */
  acknowledge(below: number): void {
    if (below <= this.ackedBelow) return
    assert(below <= COUNT_MAX, "every index in a session's window must be a safe integer")
    const { isLocal, late } = this
    const known = Math.min(below, this.end)
    for (let index = this.ackedBelow; index < known; index++) {
      const call = this.running.get(index)
      if (call !== undefined) call.route = 0
      if (call?.token === 0) this.close(index, false)
      if (isLocal ? this.running.has(index) : !this.hasFinalReply(index))
        late.append(index, index + 1)
      this.forget(index)
    }
    if (known < below && !isLocal) late.append(known, below)
    this.ackedBelow = below
    this.advance()
  }

  get hasManyRecords(): boolean {
    return this.excessRecords > 2 * this.open.size
  }

  /**
   * Forgets the records below `below`, except those of open calls and a window of the newest.
   * @returns the calls that the node has never seen, and now never will, if there are any
   */
  trimRecords(below: number): { readonly lost: number; readonly last: number } | undefined {
    const { late, abstained, abandoned, open, window } = this
    const starts = late.bounds.filter((_, at) => at % 2 === 0)
    const newestFirst = [...starts, ...abstained.keys(), ...abandoned].sort((a, b) => b - a)
    const cut = Math.min(below, newestFirst[window]!)
    let lost = late.trim(
      cut,
      open.keys().filter((index) => index < cut)
    )
    for (const index of abstained.keys()) {
      if (index >= cut || open.has(index)) continue
      abstained.delete(index)
      this.lastForgotten = Math.max(this.lastForgotten, index)
      lost--
    }
    for (const index of abandoned) {
      if (index >= cut) continue
      abandoned.delete(index)
      this.lastForgotten = Math.max(this.lastForgotten, index)
    }
    this.chargeRecords()
    return lost > 0 ? { lost, last: cut - 1 } : undefined
  }

  private forget(index: number): void {
    const reply = this.replies.get(index)
    if (reply === undefined) return
    this.replies.delete(index)
    this.chargeReplies(-getReplyBytes(reply))
  }

  /** Returns the open call at this index. */
  call(index: number): CallState | undefined {
    return this.running.get(index) ?? this.open.get(index)?.call
  }

  /** The open calls. */
  calls(): ReadonlyArray<CallState> {
    const called = this.open.values().flatMap(({ call }) => (call === undefined ? [] : [call]))
    return [...called, ...this.running.values()]
  }

  private advance(): void {
    if (this.lowWatermark < this.ackedBelow) this.lowWatermark = this.ackedBelow
    while (this.hasFinalReply(this.lowWatermark)) this.lowWatermark++
    this.chargeRecords()
  }
}

/**
 * A node's session table. When it is full, a new session evicts the oldest session, and the expiry
 * watermark rises to the evicted session's opening time. No session that was opened at or before
 * the watermark can open again, so no call executes twice.
 *
 * Calls without phases are tracked in separate *local* sessions, even if they use the same key.
 * Such a call concerns only this node, and must never finish an instance that the group shares.
 */
export class Sessions {
  readonly table = new Map<LaneKey, Session>()
  private readonly local = new Map<LaneKey, Session>()
  /** The finished calls of the last `sessionsMax` evicted sessions, as exclusive bounds. */
  private readonly evicted = new Map<LaneKey, readonly [above: number, below: number]>()
  expiryWatermarkMs = 0
  /**
   * Whether sessions that are dated in the future may open. It is false on a node without a WAL.
   * After a restart, that node rejects only the sessions from before its start time, so it would
   * accept a future-dated session again and reexecute its calls.
   */
  allowsEarly = true
  /** The offset from this node's clock to the cluster time, which members derive together. */
  clusterOffsetMs = Number.NEGATIVE_INFINITY
  /** The number of open calls and instances across all sessions. */
  openCount = 0
  readonly limits: Limits
  readonly memory: Memory
  /** What an instance costs its client, before this node votes in it. */
  readonly instanceBytes: number
  readonly getCaller: CallerLookup
  readonly voteBudget: VoteBudget
  private readonly members: number
  private readonly clients = new Map<string, Client>()

  constructor(
    limits: Limits,
    members: number,
    getCaller: CallerLookup = () => UNAUTHENTICATED,
    memory = new Memory(limits.clientsBytesMax)
  ) {
    this.limits = limits
    this.memory = memory
    this.instanceBytes = getInstanceBytes(members)
    this.members = members
    this.getCaller = getCaller
    this.voteBudget = new VoteBudget(limits.peerVoteBytesMax)
  }

  /** Records the cluster time at the local time `atMs`. The offset never decreases. */
  syncTime(atMs: number, clusterTimeMs = atMs): void {
    this.clusterOffsetMs = Math.max(this.clusterOffsetMs, clusterTimeMs - atMs)
  }

  get(key: LaneKey, isLocal = false): Session | undefined {
    return this.getTable(isLocal).get(key)
  }

  private getTable(isLocal: boolean): Map<LaneKey, Session> {
    return isLocal ? this.local : this.table
  }

  all(): ReadonlyArray<Session> {
    return [...this.table.values(), ...this.local.values()]
  }

  /** Returns the open call with this ID, whether or not it has phases. */
  call(key: LaneKey, index: number): CallState | undefined {
    return this.local.get(key)?.running.get(index) ?? this.table.get(key)?.open.get(index)?.call
  }

  isExpired(key: LaneKey): boolean {
    return getOpenedMs(key) <= this.expiryWatermarkMs
  }

  /** @returns `undefined` if the session is expired or the table is full */
  open(key: LaneKey, isLocal = false): Session | undefined {
    const known = this.get(key, isLocal)
    if (known !== undefined) return known
    return this.isExpired(key) || this.isFull ? undefined : this.add(key, isLocal)
  }

  /**
   * Opens a session that this node knows about only from another member. It creates a session only
   * while the table is less than half full, so that a Byzantine member cannot crowd out clients.
   */
  openRelayed(key: LaneKey): Session | undefined {
    return 2 * this.table.size < this.limits.sessionsMax ? this.open(key) : this.get(key)
  }

  /**
   * Returns the message, with a copy of its body if many calls are open. A body is usually a view,
   * which keeps its whole frame in memory, and a sender can pad that frame.
   */
  toRetained<Message extends { readonly body: Uint8Array }>(message: Message): Message {
    return this.openCount < VIEWS_MAX ? message : withOwnBody(message)
  }

  get isFull(): boolean {
    return this.table.size + this.local.size >= this.limits.sessionsMax
  }

  /** Returns true if sessions that are too young to be evicted take half of the table. */
  isCrowded(atMs: number): boolean {
    const { sessionsMax, sessionEvictAgeMs } = this.limits
    if (2 * this.table.size < sessionsMax) return false
    const oldMs = atMs + this.clusterOffsetMs - sessionEvictAgeMs
    return 2 * this.all().filter(({ openedMs }) => openedMs > oldMs).length >= sessionsMax
  }

  /**
   * Returns the expiry watermark that would evict the oldest session, which may be `newcomer`
   * itself. Returns `undefined` if every session is too young to be evicted.
   */
  findEvictionWatermark(newcomer: LaneKey, atMs: number): number | undefined {
    let lowest = getOpenedMs(newcomer)
    for (const session of this.all()) lowest = Math.min(lowest, session.openedMs)
    return lowest <= atMs + this.clusterOffsetMs - this.limits.sessionEvictAgeMs
      ? lowest
      : undefined
  }

  /** Raises the expiry watermark. Returns the sessions that are evicted. */
  raiseWatermark(expiryWatermarkMs: number): ReadonlyArray<Session> {
    this.expiryWatermarkMs = Math.max(this.expiryWatermarkMs, expiryWatermarkMs)
    const evicted = this.all().filter((it) => it.openedMs <= this.expiryWatermarkMs)
    for (const session of evicted) {
      this.getTable(session.isLocal).delete(session.key)
      session.release()
      if (--session.client.sessions === 0) this.clients.delete(session.client.name)
    }
    return evicted
  }

  /** Remembers which calls an evicted session had finished, until the node restarts. */
  remember({ key, lastForgotten, lowest }: Session): void {
    this.evicted.set(key, [lastForgotten, lowest])
    const [oldest] = this.evicted.keys()
    if (this.evicted.size > this.limits.sessionsMax) this.evicted.delete(oldest!)
  }

  /** Returns true if the node remembers that it finished a call before it evicted its session. */
  wasFinished(key: LaneKey, index: number): boolean {
    const [above, below] = this.evicted.get(key) ?? [0, 0]
    return above < index && index < below
  }

  /** Returns a client's record, which exists for as long as the client has sessions. */
  client(name: string): Client {
    const known = this.clients.get(name)
    if (known !== undefined) return known
    const client = new Client(name, this.getCaller(name))
    this.clients.set(name, client)
    return client
  }

  /** Returns true if the client has opened too many sessions within `sessionEvictAgeMs`. */
  isFlooding(name: string, atMs: number): boolean {
    const { sessionsPerClientMax, sessionEvictAgeMs } = this.limits
    if ((this.clients.get(name)?.sessions ?? 0) < sessionsPerClientMax) return false
    let recent = 0
    for (const { client, sinceMs } of this.all()) {
      if (client.name === name && sinceMs > atMs - sessionEvictAgeMs) recent++
    }
    return recent >= sessionsPerClientMax
  }

  /**
   * Admits work in a session, if necessary by dropping the replies that its client cannot
   * acknowledge: those in its idle other sessions, and those that follow a waiting read.
   */
  reclaim(session: Session, work: Work, bytes: number, account: string): boolean {
    if (this.memory.admit(account, work, bytes)) return true
    const { client } = session
    if (client.sessions === 0 || this.memory.getHeld(account, "replies") === 0) return false
    for (const other of client.sessions === 1 ? [session] : this.all()) {
      if (other.client !== client) continue
      const isWaiting = this.call(other.key, other.ackedBelow)?.memoryKind === "reads"
      if (isWaiting || (other !== session && other.hasIdleReplies)) other.deleteReplies()
    }
    return this.memory.hasRoom(account, work, bytes)
  }

  add(key: LaneKey, isLocal = false): Session {
    const session = new Session(key, isLocal, this.members, this)
    this.getTable(isLocal).set(key, session)
    return session
  }
}

/** The number of open calls up to which their messages may be views of frames. */
export const VIEWS_MAX = 1_024

export const withOwnBody = <Message extends { readonly body: Uint8Array }>(
  message: Message
): Message => ({ ...message, body: new Uint8Array(message.body) })

/** The tombstone for a reply that was dropped before the client acknowledged it. */
export const REPLY_DELETED: FinalReply = {
  code: "outcome_unknown",
  detail: "the call took effect on this node, but its reply was dropped to free memory",
  body: NO_BYTES
}

/** A client, and the number of its sessions. */
class Client {
  readonly name: string
  readonly caller: Caller
  sessions = 0

  constructor(name: string, caller: Caller) {
    this.name = name
    this.caller = caller
  }
}

/** A client's authenticated identity. */
export interface Caller {
  /** The public key with which the client authenticated, or empty if it did not authenticate. */
  readonly key: Uint8Array
  /** Whether the client is an operator, or `undefined` if the group file does not define roles. */
  readonly isOperator: boolean | undefined
}
/** Returns the identity of the client whose quota is tracked under `name`. */
export type CallerLookup = (name: string) => Caller

/** The identity of every client in a group that does not use authentication. */
export const UNAUTHENTICATED: Caller = { key: NO_BYTES, isOperator: true }

/** Returns the memory of an open call. Its request is retained both encoded and decoded. */
export const getCallBytes = (
  requestBytes: number,
  kind: CallState["memoryKind"] = "calls"
): number => (kind === "calls" ? OVERHEAD.call : OVERHEAD.poll) + 2 * requestBytes

export const getReplyBytes = (reply: FinalReply): number =>
  reply === REPLY_DELETED ? 0 : OVERHEAD.reply + getQuotaBytes(reply)

/** Returns the size of the variable parts of a request or reply. */
export const getQuotaBytes = ({
  body,
  metadata,
  identity,
  status
}: {
  readonly body: Uint8Array
  readonly metadata?: Uint8Array | undefined
  readonly identity?: RelayedIdentity | undefined
  readonly status?: Uint8Array | undefined
}): number =>
  body.length + (metadata?.length ?? 0) + (identity?.values.length ?? 0) + (status?.length ?? 0)
