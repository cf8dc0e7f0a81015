/**
 * Deduplicates the commands of a replicated state machine.
 *
 * A retried call can be decided at more than one index, for example after a leader change. The
 * reply cache records which calls have executed and what they returned, so that a duplicate
 * receives the original reply instead of executing again. Unlike sessions.ts, which is local to a
 * node, the cache is part of the replicated state and is included in snapshots.
 *
 * Invariants:
 * - The contents, including evictions, depend only on the applied commands, so replicas with the
 *   same applied index have the same cache.
 * - Eviction never allows a call to execute again. Such a call fails with `outcome_unknown`.
 * - In a Byzantine group, one client displaces at most `clientShare` sessions of the others,
 *   however many sessions a faulty leader orders for it and whatever their opening times.
 *
 * @source Ongaro, Consensus: bridging theory and practice, 2014, section 6.3
 */
import { assert } from "../../../base/assert.ts"
import { NO_BYTES } from "../../../base/bytes.ts"
import { REPLY_CACHE_LIMITS } from "../../../base/limits.ts"
import { EncodedValue } from "../../../state/stateCodec.ts"
import {
  getOpenedMs,
  getOwner,
  isStopSignSession,
  type LaneKey
} from "../../../wire/messages/laneKey.ts"
import type { ParsedCallId } from "../types/batch.ts"
import type { FinalReply } from "../types/reply.ts"

/** The calls of one session that have executed. */
interface ExecutedCalls {
  /** Every call below this index has executed or never will. */
  below: number
  /** The indexes above `below` that have executed. */
  readonly above: Set<number>
}

/** A client that has sessions in the cache. */
interface Owner {
  sessions: number
  /** An eviction watermark that applies only to this client. */
  expiredMs: number
}

type Entry = readonly [session: LaneKey, index: number, answer: FinalReply]

/**
 * A run of replies in execution order. Under load, a reply is cached for about a second and is
 * rarely read. Small replies are therefore packed into one byte array, because as separate objects
 * they would live long enough for the garbage collector to copy each of them twice.
 */
class Page {
  /** The number of bytes that this page counts against `replyBytesMax`. */
  bytes = 0
  private readonly sessions: Array<LaneKey> = []
  private readonly indexes: Array<number> = []
  /** A number stands for a packed reply, and is the offset of its length-prefixed body. */
  private readonly replies: Array<FinalReply | number> = []
  private readonly bodies = new Uint8Array(PAGE_BYTES + SMALL_BYTES_MAX)
  /** The page's cached encoding, which is created when a snapshot first includes the full page. */
  private encoded: EncodedValue | undefined

  get isFull(): boolean {
    return this.bytes >= PAGE_BYTES
  }

  add(session: LaneKey, index: number, reply: FinalReply): void {
    const { body, code } = reply
    const isSmall = code === undefined && body.length <= SMALL_BYTES_MAX
    if (isSmall) {
      this.bodies[this.bytes] = body.length
      this.bodies.set(body, this.bytes + 1)
    }
    this.sessions.push(session)
    this.indexes.push(index)
    this.replies.push(isSmall ? this.bytes : reply)
    this.bytes += getEntryBytes(reply)
  }

  find(session: LaneKey, index: number): FinalReply | undefined {
    const { indexes, sessions } = this
    for (let at = indexes.indexOf(index); at >= 0; at = indexes.indexOf(index, at + 1))
      if (sessions[at] === session) return this.replyAt(at)
    return undefined
  }

  get entries(): ReadonlyArray<Entry> {
    return this.sessions.map((session, at) => [session, this.indexes[at]!, this.replyAt(at)])
  }

  /** The page as plain data. A full page is immutable, so it is encoded only once. */
  get data(): object {
    return this.isFull ? (this.encoded ??= new EncodedValue(this.entries)) : this.entries
  }

  private replyAt(at: number): FinalReply {
    const reply = this.replies[at]!
    if (typeof reply !== "number") return reply
    return { body: this.bodies.slice(reply + 1, reply + 1 + this.bodies[reply]!) }
  }
}
/** The maximum size of a packed reply, whose length must fit in one byte. */
const SMALL_BYTES_MAX = 255
/** The size at which a page is full. */
const PAGE_BYTES = 16_384
/** The overhead that is charged for each reply in addition to its contents. */
const ENTRY_BYTES = 64
const getEntryBytes = ({ body, detail, status }: FinalReply): number =>
  ENTRY_BYTES + body.length + (detail?.length ?? 0) + (status?.length ?? 0)

export class ReplyCache {
  private readonly sessions = new Map<LaneKey, ExecutedCalls>()
  private readonly owners = new Map<string, Owner>()
  /** All replicas have the same page boundaries, because they add replies in the same order. */
  private readonly pages: Array<Page> = []
  private bytes = 0
  /** The eviction watermark. An unknown session opened at or before this time cannot execute. */
  private expiredMs = -1
  /** The most recent stop sign. Its index is the number of the epoch that it ended. */
  private lastStopSign: Pick<ParsedCallId, "session" | "index"> | undefined

  /** @param saved the {@link data} of a cache, as decoded from a snapshot */
  constructor(saved?: unknown) {
    if (saved === undefined) return
    assert(isReplyCacheData(saved), "reply cache data must be validated before use")
    this.expiredMs = saved.expiredMs
    for (const [session, { below, above }] of saved.sessions) {
      this.addSession(session, { below, above: new Set(above) })
      if (isStopSignSession(session))
        this.lastStopSign = { session, index: Math.max(below - 1, ...above) }
    }
    for (const [name, owner] of this.owners) owner.expiredMs = saved.owners.get(name) ?? -1
    for (const [session, index, answer] of saved.answers.flat())
      this.addReply(session, index, answer)
  }

  /** Plain data, for snapshots. */
  get data(): object {
    const { sessions, pages, expiredMs } = this
    const indexes = Array.from(
      sessions,
      ([key, { below, above }]) => [key, { below, above }] as const
    )
    const owners = new Map<string, number>()
    for (const [name, owner] of this.owners)
      if (owner.expiredMs >= 0) owners.set(name, owner.expiredMs)
    return { sessions: new Map(indexes), owners, answers: pages.map(({ data }) => data), expiredMs }
  }

  /** Returns false if the call has already executed, or if it never may. */
  canExecute({ session, index }: Pick<ParsedCallId, "session" | "index">): boolean {
    const executed = this.sessions.get(session)
    if (executed !== undefined) return index >= executed.below && !executed.above.has(index)
    const owner = this.owners.get(getOwner(session))
    return getOpenedMs(session) > Math.max(this.expiredMs, owner?.expiredMs ?? -1)
  }

  /** Returns the reply for a call that must not execute, or `undefined` if it may execute. */
  getReply(call: Pick<ParsedCallId, "session" | "index">): FinalReply | undefined {
    if (this.canExecute(call)) return undefined
    if (!this.sessions.has(call.session)) return EXPIRED
    for (let at = this.pages.length - 1; at >= 0; at--) {
      const reply = this.pages[at]!.find(call.session, call.index)
      if (reply !== undefined) return reply
    }
    return FORGOTTEN
  }

  /** The configuration that the last stop sign selected. Later replies may evict it. */
  get nextConfig(): Uint8Array | undefined {
    return this.lastStopSign && this.getReply(this.lastStopSign)?.body
  }

  /**
   * Returns true if the call is *independent*, which it must be to execute before its decision.
   * Earlier calls that have executed tentatively are not in the cache yet. Once added, they could
   * evict this call's session or move its window, and so change whether this call may execute. A
   * call is independent if neither can happen.
   * @param precedingCalls the number of those earlier calls, all of which were independent
   */
  isIndependent({ session, index }: ParsedCallId, precedingCalls: number): boolean {
    const { sessions } = this
    const executed = sessions.get(session)
    if (index >= (executed?.below ?? 1) + REPLY_CACHE_LIMITS.callsMax) return false
    return executed !== undefined || sessions.size + precedingCalls < REPLY_CACHE_LIMITS.sessionsMax
  }

  /** The number of the last epoch that has ended. */
  get lastEndedEpoch(): number {
    return this.lastStopSign?.index ?? 0
  }

  /**
   * Records that a call has executed. `reply` is `undefined` if the command returned no result.
   * @param isByzantine whether clients compete for the cache. It must be the same on all replicas.
   */
  add({ session, index }: ParsedCallId, reply: FinalReply | undefined, isByzantine = false): void {
    if (isStopSignSession(session)) {
      // The previous epoch's stop sign is no longer needed.
      if (this.lastStopSign !== undefined) this.deleteSession(this.lastStopSign.session)
      this.lastStopSign = { session, index }
    }
    const executed = this.session(session, isByzantine)
    const { above } = executed
    if (index !== executed.below) above.add(index)
    else executed.below++
    if (index >= executed.below + REPLY_CACHE_LIMITS.callsMax) {
      // The client sent this call, so it cannot still be waiting for calls this far below it.
      executed.below = index - REPLY_CACHE_LIMITS.callsMax + 1
      for (const at of above) if (at < executed.below) above.delete(at)
    }
    while (above.size > 0 && above.delete(executed.below)) executed.below++
    if (reply !== undefined) this.addReply(session, index, reply)
  }

  private session(key: LaneKey, isByzantine: boolean): ExecutedCalls {
    const known = this.sessions.get(key)
    if (known !== undefined) return known
    const executed: ExecutedCalls = { below: 1, above: new Set() }
    this.addSession(key, executed)
    if (this.sessions.size > REPLY_CACHE_LIMITS.sessionsMax)
      this.evictOldest(isByzantine ? this.findHoarder() : undefined)
    return executed
  }

  private addSession(key: LaneKey, executed: ExecutedCalls): void {
    const owner = this.owners.get(getOwner(key)) ?? { sessions: 0, expiredMs: -1 }
    owner.sessions++
    this.owners.set(getOwner(key), owner)
    this.sessions.set(key, executed)
  }

  private deleteSession(key: LaneKey): void {
    const name = getOwner(key)
    if (this.sessions.delete(key) && --this.getRecord(name).sessions === 0) this.owners.delete(name)
  }

  private getRecord(name: string): Owner {
    const owner = this.owners.get(name)
    assert(owner !== undefined, "a client with cached sessions must have a record")
    return owner
  }

  /** Returns the client with the most sessions, if it exceeds its share. */
  private findHoarder(): string | undefined {
    let [hoarder, most]: [string | undefined, number] = [undefined, REPLY_CACHE_LIMITS.clientShare]
    // Break ties by name, because installing a snapshot can change the order of the clients.
    for (const [name, { sessions }] of this.owners)
      if (sessions > most || (sessions === most && hoarder !== undefined && name < hoarder))
        [hoarder, most] = [name, sessions]
    return hoarder
  }

  /** Evicts one client's oldest session, or by default the oldest of all. */
  private evictOldest(name: string | undefined): void {
    let oldest: LaneKey | undefined
    // A key begins with its opening time, so keys sort by age.
    for (const key of this.sessions.keys())
      if ((oldest === undefined || key < oldest) && (name ?? getOwner(key)) === getOwner(key))
        oldest = key
    assert(oldest !== undefined, "a full cache must have a session to evict")
    this.deleteSession(oldest)
    if (name === undefined) this.expiredMs = Math.max(this.expiredMs, getOpenedMs(oldest))
    else this.getRecord(name).expiredMs = getOpenedMs(oldest)
  }

  private addReply(session: LaneKey, index: number, reply: FinalReply): void {
    let page = this.pages.at(-1)
    if (page === undefined || page.isFull) this.pages.push((page = new Page()))
    page.add(session, index, reply)
    this.bytes += getEntryBytes(reply)
    while (this.bytes > REPLY_CACHE_LIMITS.replyBytesMax) this.bytes -= this.pages.shift()!.bytes
  }
}

interface ReplyCacheData {
  readonly sessions: ReadonlyMap<LaneKey, ExecutedCalls>
  /** The clients' own eviction watermarks. */
  readonly owners: ReadonlyMap<string, number>
  readonly answers: ReadonlyArray<ReadonlyArray<Entry>>
  readonly expiredMs: number
}
/** Checks that a value decoded from a snapshot has the shape of {@link ReplyCache.data}. */
export const isReplyCacheData = (saved: any): saved is ReplyCacheData =>
  saved?.sessions instanceof Map &&
  saved.owners instanceof Map &&
  [...saved.sessions.values()].every((ran) => ran?.above instanceof Set) &&
  Array.isArray(saved.answers) &&
  saved.answers.every(
    (page: unknown) => Array.isArray(page) && page.every((entry) => isReply(entry?.[2]))
  )
const isReply = (reply: any): boolean =>
  reply?.body instanceof Uint8Array && (reply.status ?? NO_BYTES) instanceof Uint8Array

/** Returns a call's ID as a string. */
export const toCallKey = ({ session, index }: Pick<ParsedCallId, "session" | "index">): string =>
  `${session}/${index}`

const EXPIRED: FinalReply = {
  code: "outcome_unknown",
  detail: "session was evicted from the reply cache by newer sessions",
  body: NO_BYTES
}
const FORGOTTEN: FinalReply = {
  code: "outcome_unknown",
  detail: "the call took effect, but its reply is no longer cached",
  body: NO_BYTES
}
