/**
 * The queue of calls that a protocol has yet to answer.
 *
 * A leader builds batches from these calls, in the order of fairQueue.ts. A backup watches them to
 * detect a faulty leader, and identifies them by the numbers that they receive on arrival.
 *
 * Invariants:
 * - Numbers only increase, so a call that is removed and added again gets a new number.
 * - Members that relay a client's calls in their order do not change that order.
 */
import { assert } from "../../../base/assert.ts"
import { toHex } from "../../../base/bytes.ts"
import { RingMap } from "../../../base/ringMap.ts"
import type { CallState } from "../handlers/method.ts"
import {
  type BatchLimits,
  type Bounds,
  type CallCursor,
  extendCursor,
  FairQueue,
  isCovered
} from "./fairQueue.ts"

/** The ring's capacity. More pending calls than this are supported, but are rare and slower. */
const RING_CALLS = 4_096

/** A relayed call names no client. Prefer its key to its session, because sessions are free. */
const getClient = ({ client, proof, session }: CallState): string =>
  client || (proof === undefined ? session.key : toHex(proof.clientKey))

const keepLast = (calls: Map<string, CallState>, key: string, call: CallState): void => {
  if (call.tag >= (calls.get(key)?.tag ?? 0)) calls.set(key, call)
}

/**
 * The calls that a protocol has accepted but not yet answered. A call whose latest attempt was
 * rejected is excluded, because its client will retry it.
 */
export class PendingCalls {
  private readonly byNumber = new RingMap<CallState>(RING_CALLS)
  readonly queue: FairQueue<CallState>
  /** The calls that wait in a member's place in the queue, instead of their client's. */
  private readonly expedited = new Map<CallState, string>()
  /** For each member, the call with the highest tag among those that it has relayed. */
  private readonly lastRelayed = new Map<string, CallState>()
  /** Each client's latest expedited call, which its later calls must not overtake. */
  private readonly lastExpedited = new Map<string, CallState>()
  /** The number of the oldest pending call, or of the next call if none is pending. */
  private first = 1
  /** The number of the most recently added call. */
  newest = 0
  /** The total size of the pending calls' requests. */
  bytes = 0
  /** Whether a later call has been answered or dropped since the oldest call became the oldest. */
  isOldestOvertaken = false
  /** Omits the calls that were dropped, because a client can cause any number of those. */
  endedCount = 0
  /** The total size of those calls' requests. */
  endedBytes = 0
  /** The total time for which the answered calls were pending. `endTurn` updates it. */
  endedMs = 0
  /** The operations executed since the start. Each part of a bundle counts, but no duplicate. */
  executedOperations = 0
  /** The arrival time of each call that was answered in the current turn. */
  private answeredOpenedMs: Array<number> = []

  constructor(batch?: BatchLimits) {
    this.queue = new FairQueue(batch)
  }

  endTurn(atMs: number): void {
    if (this.answeredOpenedMs.length === 0) return
    for (const openedMs of this.answeredOpenedMs) this.endedMs += atMs - openedMs
    this.answeredOpenedMs = []
  }

  add(call: CallState): void {
    if (call.number > 0) return
    const client = getClient(call)
    this.insert(call, client, this.lastExpedited.get(client)?.tag)
  }

  private insert(call: CallState, client: string, afterTag = 0): void {
    call.number = ++this.newest
    this.byNumber.set(call.number, call)
    this.queue.add(client, call, afterTag)
    this.bytes += call.body.length
  }

  /**
   * Lets a call that a member has relayed wait as if that member were its client, if that is
   * sooner. The member is timing the call, and cannot know of a backlog that the client has sent to
   * this node only. The call stays behind the member's earlier ones, wherever those are waiting.
   */
  expedite(call: CallState, rank: number): void {
    if (call.number === 0) return
    const member = `member ${rank}`
    const getAfterTag = () => this.lastRelayed.get(member)?.tag ?? 0
    if (this.queue.getNextTag(member, call, getAfterTag()) < call.tag) {
      // With its old number, a leader's cursor could cover the call although it was never proposed.
      this.remove(call, false)
      this.insert(call, member, getAfterTag())
      this.expedited.set(call, member)
      keepLast(this.lastExpedited, getClient(call), call)
    }
    keepLast(this.lastRelayed, member, call)
  }

  delete(call: CallState, isAnswered = false): void {
    if (call.number > 0 && call.holders === 0) this.remove(call, isAnswered)
  }

  private remove(call: CallState, isAnswered: boolean): void {
    assert(
      this.byNumber.get(call.number) === call,
      "a numbered call must be in its protocol's queue"
    )
    if (isAnswered) {
      this.endedCount++
      this.endedBytes += call.body.length
      this.answeredOpenedMs.push(call.openedMs)
    }
    this.isOldestOvertaken = call.number > this.first
    this.bytes -= call.body.length
    const client = getClient(call)
    this.queue.delete(this.expedited.get(call) ?? client, call, isAnswered)
    if (this.expedited.delete(call) && this.lastExpedited.get(client) === call)
      this.lastExpedited.delete(client)
    if (this.lastRelayed.size > 0)
      for (const [member, last] of this.lastRelayed)
        if (last === call) this.lastRelayed.delete(member)
    this.byNumber.delete(call.number)
    call.number = 0
    while (this.first <= this.newest && !this.byNumber.has(this.first)) this.first++
  }

  /** Advances the numbering as if `count` calls had come and gone. Only the simulator uses it. */
  skip(count: number): void {
    this.newest += count
    this.first += count
    this.endedCount += count
  }

  get count(): number {
    return this.byNumber.size
  }
  get oldest(): CallState | undefined {
    return this.byNumber.get(this.first)
  }

  get(number: number): CallState | undefined {
    return this.byNumber.get(number)
  }

  /** Yields the pending calls, oldest first. */
  *all(): Generator<CallState> {
    for (let at = this.first; at <= this.newest; at++) {
      const call = this.byNumber.get(at)
      if (call !== undefined) yield call
    }
  }

  /**
   * Yields a view of each call beyond the cursor, in the order in which a leader should serve them.
   * @param toView also receives what it needs to derive the call's cursor with `extendCursor`
   */
  *after<View>(
    cursor: CallCursor,
    toView: (call: CallState, bounds: Bounds, newest: number) => View
  ): Generator<View> {
    const { oldest, newest, first } = this
    if (oldest === undefined) return
    let bounds: Bounds = cursor === 0 ? [] : cursor.filter((bound) => bound.newest >= first)
    if (this.isOldestOvertaken && this.mayGoFirst(oldest, bounds)) {
      yield toView(oldest, bounds, first)
      bounds = extendCursor(bounds, { tag: oldest.tag, number: first, newest: first })
    }
    const next = this.queue.read(bounds)
    for (let call = next(); call !== undefined; call = next()) yield toView(call, bounds, newest)
  }

  /** Expediting renumbers a call, so the oldest call may have to follow one of its own client. */
  private mayGoFirst(oldest: CallState, bounds: Bounds): boolean {
    if (isCovered(bounds, oldest)) return false
    for (const call of this.expedited.keys()) {
      const isEarlier = call.tag < oldest.tag && call.session.key === oldest.session.key
      if (isEarlier && !isCovered(bounds, call)) return false
    }
    return true
  }
}
