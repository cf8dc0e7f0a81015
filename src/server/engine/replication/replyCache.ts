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
 *
 * @source Ongaro, Consensus: bridging theory and practice, 2014, section 6.3
 */
import { assert } from "../../../base/assert.ts"
import { NO_BYTES } from "../../../base/bytes.ts"
import { REPLY_CACHE_LIMITS } from "../../../base/limits.ts"
import { EncodedValue } from "../../../state/stateCodec.ts"
import { getOpenedMs, isStopSignSession, type LaneKey } from "../../../wire/messages/laneKey.ts"
import type { ParsedCallId } from "../types/batch.ts"
import type { FinalReply } from "../types/reply.ts"

/** The calls of one session that have executed. */
interface ExecutedCalls {
  /** Every call below this index has executed or never will. */
  below: number
  /** The indexes above `below` that have executed. */
  readonly above: Set<number>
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
      this.sessions.set(session, { below, above: new Set(above) })
      if (isStopSignSession(session))
        this.lastStopSign = { session, index: Math.max(below - 1, ...above) }
    }
    for (const [session, index, answer] of saved.answers.flat())
      this.addReply(session, index, answer)
  }

  /** Returns an independent copy. This is cheap, because the immutable full pages are shared. */
  copy(): ReplyCache {
    const copy = new ReplyCache()
    for (const [session, { below, above }] of this.sessions)
      copy.sessions.set(session, { below, above: new Set(above) })
    for (const page of this.pages) {
      if (page.isFull) copy.pages.push(page)
      else for (const entry of page.entries) copy.addReply(...entry)
    }
    copy.bytes = this.bytes
    copy.expiredMs = this.expiredMs
    copy.lastStopSign = this.lastStopSign
    return copy
  }

  /** Plain data, for snapshots. */
  get data(): object {
    const { sessions, pages, expiredMs } = this
    const indexes = Array.from(
      sessions,
      ([key, { below, above }]) => [key, { below, above }] as const
    )
    return { sessions: new Map(indexes), answers: pages.map(({ data }) => data), expiredMs }
  }

  /** Returns false if the call has already executed, or if it never may. */
  canExecute({ session, index }: Pick<ParsedCallId, "session" | "index">): boolean {
    const executed = this.sessions.get(session)
    if (executed === undefined) return getOpenedMs(session) > this.expiredMs
    return index >= executed.below && !executed.above.has(index)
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

  /** Returns the session of the epoch's stop sign, if the stop sign has been applied. */
  getStopSign(epoch: number): LaneKey | undefined {
    return this.lastStopSign !== undefined && this.lastStopSign.index >= epoch
      ? this.lastStopSign.session
      : undefined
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

  /** Records that a call has executed. `reply` is `undefined` if the command returned no result. */
  add({ session, index }: ParsedCallId, reply: FinalReply | undefined): void {
    if (isStopSignSession(session)) {
      // The previous epoch's stop sign is no longer needed.
      if (this.lastStopSign !== undefined) this.sessions.delete(this.lastStopSign.session)
      this.lastStopSign = { session, index }
    }
    const executed = this.session(session)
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

  private session(key: LaneKey): ExecutedCalls {
    const { sessions } = this
    const known = sessions.get(key)
    if (known !== undefined) return known
    const executed: ExecutedCalls = { below: 1, above: new Set() }
    sessions.set(key, executed)
    if (sessions.size > REPLY_CACHE_LIMITS.sessionsMax) this.evictOldest()
    return executed
  }

  private evictOldest(): void {
    const { sessions } = this
    let [oldest] = sessions.keys()
    for (const key of sessions.keys()) if (getOpenedMs(key) < getOpenedMs(oldest!)) oldest = key
    sessions.delete(oldest!)
    this.expiredMs = Math.max(this.expiredMs, getOpenedMs(oldest!))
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
  readonly answers: ReadonlyArray<ReadonlyArray<Entry>>
  readonly expiredMs: number
}
/** Checks that a value decoded from a snapshot has the shape of {@link ReplyCache.data}. */
export const isReplyCacheData = (saved: any): saved is ReplyCacheData =>
  saved?.sessions instanceof Map &&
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
