/**
 * The queue of calls that a protocol has yet to answer.
 *
 * A leader builds batches from these calls, and a backup watches the oldest call to detect a faulty
 * leader. Calls are numbered on arrival, so that a handler can resume from the last call that it
 * saw.
 *
 * Invariant: numbers only increase, so a call that is removed and added again gets a new number.
 */
import { assert } from "../../../base/assert.ts"
import { RingMap } from "../../../base/ringMap.ts"
import type { CallState } from "../handlers/method.ts"

/** The ring's capacity. More pending calls than this are supported, but are rare and slower. */
const RING_CALLS = 4_096

/**
 * The calls that a protocol has accepted but not yet answered, in arrival order. A call whose
 * latest attempt was rejected is excluded, because its client will retry it.
 */
export class PendingCalls {
  private readonly byNumber = new RingMap<CallState>(RING_CALLS)
  /** The number of the oldest pending call, or of the next call if none is pending. */
  private first = 1
  /** The number of the most recently added call. */
  newest = 0
  /** Omits the calls that were dropped, because a client can cause any number of those. */
  endedCount = 0
  /** The total size of those calls' requests. */
  endedBytes = 0
  /** The sum of all calls' waiting times, as of the end of the last turn. */
  waitedMs = 0
  private sampledMs = 0
  private sampledCount = 0

  /** Adds the time since the previous sample. Runs at the end of each turn. */
  sample(atMs: number): void {
    this.waitedMs += this.sampledCount * (atMs - this.sampledMs)
    this.sampledMs = atMs
    this.sampledCount = this.count
  }

  add(call: CallState): void {
    if (call.number > 0) return
    call.number = ++this.newest
    this.byNumber.set(call.number, call)
  }

  delete(call: CallState, isAnswered = false): void {
    if (call.number === 0 || call.holders > 0) return
    assert(
      this.byNumber.get(call.number) === call,
      "a numbered call must be in its protocol's queue"
    )
    if (isAnswered) {
      this.endedCount++
      this.endedBytes += call.body.length
    }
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

  /** Yields the pending calls whose numbers are greater than `number`, oldest first. */
  *after(number: number): Generator<CallState> {
    for (let at = Math.max(number + 1, this.first); at <= this.newest; at++) {
      const call = this.byNumber.get(at)
      if (call !== undefined) yield call
    }
  }
}
