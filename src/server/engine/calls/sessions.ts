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
 * - An evicted session never reopens. A session's key contains its opening time, and eviction
 *   raises the expiry watermark to at least that time.
 *
 * @source Lee et al., Implementing linearizability at large scale and low latency (RIFL), SOSP 2015
 */

import { assert } from "../../../base/assert.ts"
import { NO_BYTES } from "../../../base/bytes.ts"
import type { Limits } from "../../../base/limits.ts"
import { RingMap } from "../../../base/ringMap.ts"
import { COUNT_MAX, getOpenedMs, type LaneKey } from "../../../wire/messages/laneKey.ts"
import type { RelayedIdentity } from "../../../wire/messages/message.ts"
import type { CallState } from "../handlers/method.ts"
import type { FinalReply } from "../types/reply.ts"
import type { SessionEntry, WalEntry } from "../types/walRecord.ts"
import { type Instance, Lane } from "../voting/lanes.ts"
import { VoteBudget } from "../voting/voteBudget.ts"

/** Calls that can no longer finish on this node. `low` is a lower bound on their indexes. */
export interface LostCalls {
  low: number
  count: number
  /** The indexes of those that were waiting for an Effect. */
  paused?: Array<number>
}

/**
 * One client's numbered calls. A session is a lane (lanes.ts), with one instance per multiparty
 * call. An index below `ackedBelow` is unfinished if and only if it is in `late`.
 */
export class Session extends Lane {
  readonly openedMs: number
  /** The local time at which a request created the session on this node. */
  sinceMs = 0
  ackedBelow = 1
  /** The cached final replies at or above `ackedBelow`, and the errors of the `abstained` calls. */
  readonly replies: RingMap<FinalReply>
  /** The unfinished calls whose handlers have failed. */
  readonly abstained = new Set<number>()
  /**
   * The highest call that this node rejected and then gave up without having seen a vote, or 0.
   * Most likely every node rejected it, so it is a gap only if a vote that old arrives after all.
   */
  lastForgotten = 0
  /** The owner's usage. Its name is empty while the session is known only from peers or the WAL. */
  client: ClientUsage
  /** The size of the session's requests and replies, also charged to the client and the node. */
  bytes = 0
  /** The open calls that have no phases (`rpc` and `quorum` methods). */
  readonly running: RingMap<CallState>
  /** The highest `ackedBelow` that each peer has reported, by rank. */
  readonly ackedByPeer: Array<number>
  /** The newest unfinished indexes below `ackedBelow`, ascending. They still accept votes. */
  private readonly late = new Set<number>()
  /** Whether the session holds only calls without phases. */
  readonly isLocal: boolean
  private readonly owner: Sessions

  constructor(key: LaneKey, isLocal: boolean, members: number, owner: Sessions) {
    super(key, owner.limits.windowCalls)
    const { window } = this
    this.isLocal = isLocal
    this.owner = owner
    this.client = new ClientUsage("", owner.getCaller(""))
    this.openedMs = getOpenedMs(key)
    this.replies = new RingMap(window)
    this.running = new RingMap(window)
    this.ackedByPeer = new Array<number>(members).fill(1)
  }

  /** Returns the entries for a checkpoint. */
  entries(): ReadonlyArray<WalEntry> {
    const { key: session, ackedBelow, lastForgotten, replies, abstained, open } = this
    const entries: Array<WalEntry> = [
      { kind: "session", session, ackedBelow, unfinished: [...this.late], lastForgotten }
    ]
    for (const [index, reply] of replies)
      if (!abstained.has(index)) entries.push({ kind: "final", session, index, ...reply })
    for (const index of abstained)
      entries.push({ kind: "abstained", session, index, ...(replies.get(index) ?? REPLY_DELETED) })
    for (const { index, endedSteps = [] } of open.values())
      for (const step of endedSteps) entries.push({ kind: "effectEnded", session, index, step })
    return entries
  }

  override get fingerprint(): ReadonlyArray<unknown> {
    const { ackedBelow, late, replies, abstained } = this
    const cached = replies.keys().map((index) => [index, replies.get(index)])
    return [...super.fingerprint, ackedBelow, [...late], cached, [...abstained].sort()]
  }

  restore({ ackedBelow, unfinished, lastForgotten }: SessionEntry): void {
    this.ackedBelow = ackedBelow
    this.lastForgotten = lastForgotten
    for (const index of unfinished) this.late.add(index)
    this.advance()
  }

  /** Includes acknowledged calls that are unfinished, for which members may still need votes. */
  override get lowest(): number {
    for (const index of this.late) return index
    return this.lowWatermark
  }

  protected override get reach(): number {
    return this.window * (1 + this.owner.limits.lateWindowsMax)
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
    this.close(index, true)
    if (reply.code === "epoch_ended") this.lastForgotten = Math.max(this.lastForgotten, index)
    if (this.abstained.size > 0 && this.abstained.delete(index)) this.forget(index)
    if (index < this.ackedBelow) this.late.delete(index)
    else this.cache(index, reply)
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
    this.abstained.add(index)
    if (index >= this.ackedBelow) this.cache(index, error)
  }

  private cache(index: number, reply: FinalReply): void {
    const bytes = getQuotaBytes(reply)
    const fits = this.reclaim(bytes)
    this.replies.set(index, fits ? reply : REPLY_DELETED)
    this.charge(fits ? bytes : 0)
  }

  /**
   * Returns true if the client's quota can accommodate `bytes` more. If necessary, it drops replies
   * from the client's older sessions, which the client may have left without acknowledging them.
   */
  reclaim(bytes: number): boolean {
    const { client, owner: sessions } = this
    const threshold = sessions.limits.clientBytesMax - bytes
    if (client.bytes <= threshold) return true
    for (const session of sessions.all()) {
      if (session.client !== client || session.openedMs >= this.openedMs) continue
      session.deleteReplies()
      if (client.bytes <= threshold) return true
    }
    return false
  }

  /** Charges `bytes` to the session, the client and the node. A negative amount is a refund. */
  charge(bytes: number): void {
    this.bytes += bytes
    this.client.bytes += bytes
    this.owner.bytes += bytes
    assert(this.bytes >= 0, "a session must not be refunded more than it was charged")
    assert(this.client.bytes >= this.bytes, "a client's usage must include its session's")
    assert(this.owner.bytes >= this.client.bytes, "the node's usage must include its client's")
  }

  assignClient(client: ClientUsage): void {
    const { bytes, client: before } = this
    assert(before.name === "", "a session's client must never change")
    const calls = this.calls().length
    before.calls -= calls
    this.charge(-bytes)
    this.client = client
    client.sessions++
    client.calls += calls
    this.charge(bytes)
  }

  /** Opens a call. Its request counts against the quotas until the call finishes. */
  beginCall(call: CallState): void {
    assert(!this.isFinished(call.index), "a finished call must not reopen")
    assert(this.call(call.index) === undefined, "an index must have only one open call")
    assert(this.inWindow(call.index), "a call must open within the window")
    this.charge(call.bytes)
    this.client.calls++
    assert(
      this.isLocal === (call.method.call !== "multiparty"),
      "a session must be local exactly if its calls have no phases"
    )
    if (call.method.call === "multiparty") return
    this.owner.openCount++
    this.running.set(call.index, call)
  }

  override instance(index: number): Instance {
    assert(!this.isLocal, "a local session must have no instances")
    if (!this.open.has(index)) this.owner.openCount++
    return super.instance(index)
  }

  /** Returns an evicted session's calls and bytes to the quotas. */
  release(): void {
    const calls = this.calls()
    for (const call of calls) call.method.protocol.calls.delete(call)
    for (const instance of this.open.values()) this.owner.voteBudget.release(instance)
    this.owner.voteBudget.forget(this)
    this.uncount(calls.length, this.open.size + this.running.size)
    this.charge(-this.bytes)
  }

  /** Replaces the cached replies with tombstones, which still prevent reexecution. */
  deleteReplies(): void {
    if (this.bytes === 0) return
    for (const [index, reply] of this.replies) {
      this.charge(-getQuotaBytes(reply))
      this.replies.set(index, REPLY_DELETED)
    }
  }

  /** Frees a call and its instance, without finishing the call. */
  close(index: number, isAnswered: boolean): CallState | undefined {
    const instance = this.open.get(index)
    const running = this.running.get(index)
    const call = this.call(index)
    if (instance !== undefined) {
      instance.ended = true
      this.owner.voteBudget.release(instance)
    }
    if (call !== undefined) this.endCall(call, isAnswered)
    this.uncount(0, (instance ? 1 : 0) + (running ? 1 : 0))
    this.open.delete(index)
    this.running.delete(index)
    return call
  }

  private endCall(call: CallState, isAnswered: boolean): void {
    this.charge(-call.bytes)
    call.method.protocol.calls.delete(call, isAnswered)
    this.uncount(1, 0)
  }

  /** @param open the number of closed indexes, which includes instances that had no call */
  private uncount(calls: number, open: number): void {
    this.client.calls -= calls
    this.owner.openCount -= open
    assert(this.client.calls >= 0, "a client's call count must not be negative")
    assert(this.owner.openCount >= 0, "the node's count of open calls must not be negative")
  }

  /**
   * Discards the replies below `below`, which the client no longer needs. Unfinished calls stay
   * open, but only as many as fit in `lateWindowsMax` windows.
   * @returns the calls that were lost because they exceeded that limit
   */
  acknowledge(below: number): LostCalls | undefined {
    if (below <= this.ackedBelow) return undefined
    assert(below <= COUNT_MAX, "every index in a session's window must be a safe integer")
    const old = this.ackedBelow
    const lateMax = this.window * this.owner.limits.lateWindowsMax
    // Scan back from `below` over at most `lateMax` unfinished calls, however far the client jumps.
    let low = below
    for (let left = lateMax; low > old && left > 0; low--) if (!this.hasFinalReply(low - 1)) left--
    // Do not search for the lowest lost index, because a client may jump very far.
    const lost: LostCalls = { low: old, count: 0 }
    if (low > old) this.skip(old, low, lost)
    for (let index = low; index < below; index++) {
      if (!this.hasFinalReply(index)) this.late.add(index)
      this.forget(index)
      const call = this.running.get(index)
      if (call !== undefined) call.route = 0
    }
    this.ackedBelow = below
    while (this.late.size > lateMax) this.abandon(this.lowest, lost)
    this.advance()
    return lost.count === 0 ? undefined : lost
  }

  /** Discards the indexes in [from, to), and counts those that are unfinished as lost. */
  private skip(from: number, to: number, lost: LostCalls): void {
    const keys = [...this.replies.keys(), ...this.open.keys(), ...this.running.keys()]
    const known = new Set(keys.filter((index) => index >= from && index < to))
    lost.count += to - from - known.size
    for (const index of known) {
      if (!this.hasFinalReply(index)) this.abandon(index, lost)
      this.forget(index)
    }
  }

  private forget(index: number): void {
    const reply = this.replies.get(index)
    if (reply === undefined) return
    this.replies.delete(index)
    this.charge(-getQuotaBytes(reply))
  }

  private abandon(index: number, lost: LostCalls): void {
    const instance = this.open.get(index)
    if (this.abstained.delete(index) && instance === undefined)
      this.lastForgotten = Math.max(this.lastForgotten, index)
    else {
      lost.low = Math.min(lost.low, index)
      lost.count++
      if (instance?.postponed !== undefined) (lost.paused ??= []).push(index)
    }
    const call = this.close(index, false)
    if (call !== undefined) call.route = 0
    this.late.delete(index)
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
  bytes = 0
  /** The number of open calls and instances across all sessions. */
  openCount = 0
  readonly limits: Limits
  readonly getCaller: CallerLookup
  readonly voteBudget: VoteBudget
  private readonly members: number
  private readonly clients = new Map<string, ClientUsage>()

  constructor(limits: Limits, members: number, getCaller: CallerLookup = () => UNAUTHENTICATED) {
    this.limits = limits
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

  /** Whether the node lacks the capacity for another call or instance. */
  get isAtCallLimit(): boolean {
    return this.openCount >= this.limits.callsMax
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

  /** Returns a client's usage record, which exists for as long as the client has sessions. */
  client(name: string): ClientUsage {
    const known = this.clients.get(name)
    if (known !== undefined) return known
    const client = new ClientUsage(name, this.getCaller(name))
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

  /** Returns true if the node's quota fits `bytes` more, dropping the oldest sessions' replies. */
  reclaim(bytes: number): boolean {
    const threshold = this.limits.clientsBytesMax - bytes
    if (this.bytes <= threshold) return true
    for (const session of this.all()) {
      session.deleteReplies()
      if (this.bytes <= threshold) return true
    }
    return false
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
const REPLY_DELETED: FinalReply = {
  code: "outcome_unknown",
  detail: "the call took effect on this node, but its reply was dropped to free memory",
  body: NO_BYTES
}

/** A client's use of its quotas: sessions, open calls, and bytes of requests and cached replies. */
class ClientUsage {
  readonly name: string
  readonly caller: Caller
  sessions = 0
  bytes = 0
  calls = 0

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

/** Client names for a node's calls to itself, on behalf of its handlers or anonymous clients. */
export const LOCAL_CLIENT = "local"
export const ANONYMOUS_CLIENTS = "anonymous clients"
/** Returns the name for the unauthenticated standard clients whose calls a member proxies. */
export const getProxiedIdentity = (member: string): string => `${ANONYMOUS_CLIENTS} of ${member}`

/** Returns the name for the standard clients at one network address, which share a quota. */
export const getAddressIdentity = (address = ""): string =>
  address === "" ? "" : ADDRESS_PREFIX + address
const ADDRESS_PREFIX = "at "

/** Returns `name`, or an empty string if it is only an address that several clients may share. */
export const getClientIdentity = (name: string): string =>
  name.startsWith(ADDRESS_PREFIX) ? "" : name

/** Returns the number of bytes that a request or reply counts against quotas. */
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
