/**
 * Client sessions, which bound the state that nodes keep to deduplicate calls.
 *
 * A session numbers its calls 1, 2, 3 and so on. A node caches its reply to each call, so that it
 * can answer a retry without executing the call again. Each request acknowledges the indexes below
 * the session's oldest pending call, which lets the node discard those replies.
 *
 * A new call's index must be within a fixed window that starts at the oldest pending call. One slow
 * call can therefore block a whole session, so a pool spreads calls over several sessions.
 */
import { assert } from "../base/assert.ts"
import type { Limits } from "../base/limits.ts"
import { CALL_INDEX_MAX, type LaneKey } from "../wire/messages/laneKey.ts"

/** The idle time after which a client replaces a session instead of reusing it. */
export const IDLE_MS_MAX = 30_000

/** @typeParam C the type of the calls that the session tracks */
export class ClientSession<C> {
  readonly key: LaneKey
  /** The opening time, according to the nodes' clocks rather than the client's. */
  readonly openedMs: number
  /** Whether the session accepts no new calls, for example because a node may have evicted it. */
  stale = false
  /** The next index. Invariant: ackedBelow <= next <= ackedBelow + window. */
  next = 1
  /** The lowest index of a pending call, or `next` if there is none. */
  ackedBelow = 1
  /** The number of pending calls. */
  open = 0
  /** The time at which the session last became idle, according to the client's clock. */
  idleSinceMs = 0
  private readonly window: number
  /** A ring buffer that holds the pending call with index i at position `i % window`. */
  private readonly calls: Array<C | undefined>

  constructor(key: LaneKey, openedMs: number, window: number) {
    this.key = key
    this.openedMs = openedMs
    this.window = window
    this.calls = new Array<C | undefined>(window).fill(undefined)
  }

  get hasCapacity(): boolean {
    return this.next < this.ackedBelow + this.window && !this.isExhausted
  }

  /** Whether the session has used up all of its indexes. */
  get isExhausted(): boolean {
    return this.next > CALL_INDEX_MAX
  }

  /**
   * Whether the window is full although at most half of its calls are still pending. A few slow
   * calls are then holding the window back, as opposed to the nodes being unable to keep up.
   */
  get isBlocked(): boolean {
    return !this.hasCapacity && this.open <= this.window / 2
  }

  /** Adds a call and returns its index. */
  add(call: C): number {
    assert(this.hasCapacity && !this.stale, "session must be current and have capacity")
    const index = this.next++
    this.calls[index % this.window] = call
    this.open++
    return index
  }

  at(index: number): C | undefined {
    if (!(index >= this.ackedBelow && index < this.next)) return undefined
    return this.calls[index % this.window]
  }

  settle(index: number): void {
    assert(this.at(index) !== undefined, "call has already settled")
    const window = this.window
    this.calls[index % window] = undefined
    this.open--
    while (this.ackedBelow < this.next && this.calls[this.ackedBelow % window] === undefined) {
      this.ackedBelow++
    }
  }
}

interface SessionPoolOptions<C> {
  readonly limits: Limits
  readonly nowMs: () => number
  readonly key: (openedMs: number) => LaneKey
  /** The sessions by key, for finding the session of a reply. All of a client's pools share it. */
  readonly byKey: Map<LaneKey, ClientSession<C>>
  /** Returns the opening time of a new session for `call`, or `undefined` if it must wait. */
  readonly opensMs: (call: C) => number | undefined
}

/**
 * A pool of up to `clientSessionsMax` sessions. It opens an additional session when a few slow
 * calls block the current session's window, which avoids head-of-line blocking.
 */
export class SessionPool<C> {
  private readonly options: SessionPoolOptions<C>
  /** The sessions that accept calls, with the current session first. */
  private readonly sessions: Array<ClientSession<C>> = []

  constructor(options: SessionPoolOptions<C>) {
    this.options = options
  }

  /** Returns a session with capacity for another call, or `undefined` if the call must wait. */
  pick(call: C): ClientSession<C> | undefined {
    const sessions = this.sessions
    const current = sessions[0]
    if (current === undefined) return this.open(call)
    if (current.isExhausted) {
      this.end(0)
      return this.pick(call)
    }
    if (current.open === 0 && this.isIdle(current)) {
      sessions.shift()
      this.options.byKey.delete(current.key)
      return this.open(call)
    }
    if (current.hasCapacity) return current
    const availableIndex = sessions.findIndex((session) => session.hasCapacity)
    if (availableIndex > 0) {
      sessions[0] = sessions[availableIndex]!
      sessions[availableIndex] = current
      return sessions[0]
    }
    return sessions.length < this.options.limits.clientSessionsMax && current.isBlocked
      ? this.open(call)
      : undefined
  }

  /** Frees the index of a call. */
  settle(session: ClientSession<C>, index: number): void {
    session.settle(index)
    if (session.open === 0) session.idleSinceMs = this.options.nowMs()
    if (session.stale && session.open === 0) this.options.byKey.delete(session.key)
  }

  /**
   * Retires the sessions that were opened at or before `watermarkMs`, the time up to which a node
   * has expired sessions. Returns true if there were any.
   */
  retireAtOrBelow(watermarkMs: number): boolean {
    return this.endAll(({ openedMs }) => openedMs <= watermarkMs)
  }

  /**
   * Retires the sessions that nodes would reject with `too_early`, because their opening time is
   * too far in the future.
   *
   * @param opensMs the opening time that a new session would have now
   */
  retireAbove(opensMs = Number.POSITIVE_INFINITY): void {
    const latestMs = opensMs + this.options.limits.sessionAheadMsMax
    this.endAll(({ openedMs }) => openedMs > latestMs)
  }

  private endAll(shouldRetire: (session: ClientSession<C>) => boolean): boolean {
    const sessions = this.sessions
    const previousCount = sessions.length
    for (let i = previousCount - 1; i >= 0; i--) if (shouldRetire(sessions[i]!)) this.end(i)
    return sessions.length < previousCount
  }

  /** Retires a session, which then accepts no new calls and is deleted when its last call ends. */
  private end(i: number): void {
    const [session] = this.sessions.splice(i, 1) as [ClientSession<C>]
    session.stale = true
    if (session.open === 0) this.options.byKey.delete(session.key)
  }

  /**
   * Returns true if a session has been unused for so long that the nodes may have evicted it.
   * Replacing the session avoids sending a call that would be rejected with `session_expired`.
   */
  private isIdle({ idleSinceMs }: ClientSession<C>): boolean {
    return this.options.nowMs() - idleSinceMs > IDLE_MS_MAX
  }

  private open(call: C): ClientSession<C> | undefined {
    const { limits, nowMs, key, byKey, opensMs } = this.options
    const openedMs = opensMs(call)
    if (openedMs === undefined) return undefined
    const session = new ClientSession<C>(key(openedMs), openedMs, limits.windowCalls)
    session.idleSinceMs = nowMs()
    assert(!byKey.has(session.key), "duplicate session key")
    byKey.set(session.key, session)
    this.sessions.unshift(session)
    return session
  }
}
