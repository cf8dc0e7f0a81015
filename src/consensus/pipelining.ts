/**
 * Decides how many slots and bytes a leader keeps in flight.
 *
 * Normally only two slots may be in flight, so calls that arrive in the meantime accumulate into a
 * large batch. When slots commit slowly, as over a WAN, that wait would add too much latency. The
 * leader may therefore propose another slot every 20 ms, up to eight in flight. Large calls have
 * eight slots of their own, so that a stream of small calls cannot crowd them out.
 *
 * A call that is in flight can no longer be overtaken, so the order of `calls` is fair only if
 * large calls wait at the leader and not in the network. A constant limit would be too high for a
 * slow network or too low for a distant one. The limit is instead what the group orders during its
 * shortest commit, plus a little, as in delay-based congestion control.
 *
 * @source Wei, Jin, Low and Hegde, FAST TCP, IEEE/ACM Transactions on Networking, 2006
 */
import type { CallCursor } from "../server/engine/calls/fairQueue.ts"

/** The number of slots in flight that is always allowed. */
const DEPTH = 2
const DEPTH_MAX = 8
const SLOT_MS = 20

/** The bytes in flight below which a further call is always allowed. */
const BYTES_MIN = 524_288
/** The size from which a call counts as large. */
const LARGE_BYTES = 262_144
/** The delay that calls may cause each other in the network. It absorbs a slow write to a disk. */
const QUEUE_MS = 25
/**
 * How long the shortest commit is trusted. The pipeline then drains, because only a commit without
 * a queue shows whether the network has become slower.
 */
const MEASUREMENT_MS = 10_000

/**
 * A leader's recent proposals, which it keeps in volatile state.
 * @inline
 */
type Pipeline = {
  /** The pending calls that have been proposed. */
  readonly cursor: CallCursor
  /**
   * The proposals that were in flight when the last one was made, oldest first. `loadBytes` is the
   * size of the calls that were in flight at `atMs`, including the proposal's own `bytes`.
   */
  readonly proposals: ReadonlyArray<{
    readonly slot: number
    readonly atMs: number
    readonly bytes: number
    readonly loadBytes: number
    readonly isLarge: boolean
  }>
  /** The bytes in flight below which the leader may add a call. */
  readonly bytesMax: number
  /** The shortest time to apply a slot that was proposed at or after `sinceMs`. */
  readonly shortestMs: number
  /** When the current measurement began, in milliseconds. */
  readonly sinceMs: number
}

const EMPTY: Pipeline = {
  cursor: 0,
  proposals: [],
  bytesMax: BYTES_MIN,
  shortestMs: Number.POSITIVE_INFINITY,
  sinceMs: Number.NEGATIVE_INFINITY
}

/**
 * The leader's progress.
 * @inline
 */
interface Progress {
  /** The slot to propose next. */
  readonly slot: number
  /** The highest slot that the state machine has executed. */
  readonly applied: number
  /** The local time, in milliseconds. */
  readonly nowMs: number
}

/** Removes the applied proposals, and derives `bytesMax` from how fast the last one committed. */
const settle = (pipeline: Pipeline, { applied, nowMs }: Progress): Pipeline => {
  const last = pipeline.proposals.findLast(({ slot }) => slot <= applied)
  if (last === undefined) return pipeline
  const proposals = pipeline.proposals.filter(({ slot }) => slot > applied)
  const { cursor, sinceMs } = pipeline
  if (nowMs > sinceMs + MEASUREMENT_MS || nowMs < sinceMs)
    return { ...EMPTY, cursor, proposals, sinceMs: nowMs }
  if (last.atMs < sinceMs) return { ...pipeline, proposals }
  const commitMs = Math.max(1, nowMs - last.atMs)
  const shortestMs = Math.min(pipeline.shortestMs, commitMs)
  // Slots are applied in order, so all of `loadBytes` was ordered within `commitMs`.
  const bytesMax = BYTES_MIN + (last.loadBytes / commitMs) * (shortestMs + QUEUE_MS)
  return { cursor, proposals, bytesMax, shortestMs, sinceMs }
}

const countBytes = (items: ReadonlyArray<{ readonly bytes: number }>): number =>
  items.reduce((sum, { bytes }) => sum + bytes, 0)

/**
 * Decides which pending calls a leader may propose now, in a new slot of the log. It limits the
 * slots in flight, and limits their bytes by the rate at which the group orders them.
 *
 * @param pipeline the last result of `record`, or `undefined` if this leader has not proposed yet
 * @param progress the slot to propose next, the applied index and the local time
 * @param calls the context's `calls`
 * @returns `undefined` if the leader should wait. Otherwise, form a batch from a prefix of `ready`.
 * If it is not empty, propose it, and store the pipeline that `record` returns for it.
 */
export const planBatch = <Call extends { readonly bytes: number; readonly cursor: CallCursor }>(
  pipeline: Pipeline | undefined,
  progress: Progress,
  calls: {
    readonly count: number
    readonly bytes: number
    readonly after: (cursor: CallCursor) => Iterable<Call>
  }
) => {
  const { slot, applied, nowMs } = progress
  if (calls.count === 0) return undefined
  const settled = settle(pipeline ?? EMPTY, progress)
  const { cursor, proposals, bytesMax } = settled
  const inFlightBytes = countBytes(proposals)
  const small = proposals.filter(({ isLarge }) => !isLarge)
  const largeCount = proposals.length - small.length
  const isDue = nowMs >= (small.at(-1)?.atMs ?? 0) + SLOT_MS
  const allows = {
    small: slot - 1 - applied - largeCount < (isDue ? DEPTH_MAX : DEPTH),
    large: largeCount < DEPTH_MAX && calls.bytes >= LARGE_BYTES
  }
  if (inFlightBytes >= bytesMax || !(allows.small || allows.large)) return undefined
  const ready: Iterable<Call> = takeBytes(calls.after(cursor), bytesMax - inFlightBytes, allows)
  const record = (batch: ReadonlyArray<Call>): Pipeline => {
    const bytes = countBytes(batch)
    const isLarge = batch[0]!.bytes >= LARGE_BYTES
    const proposal = { slot, atMs: nowMs, bytes, loadBytes: inFlightBytes + bytes, isLarge }
    return { ...settled, cursor: batch.at(-1)!.cursor, proposals: [...proposals, proposal] }
  }
  return { ready, record }
}

/**
 * The last call may exceed `room`, so that a call of any size gets its turn. Small calls do not
 * share a batch with large ones, which would delay them.
 */
function* takeBytes<Call extends { readonly bytes: number }>(
  calls: Iterable<Call>,
  room: number,
  allows: { readonly small: boolean; readonly large: boolean }
): Generator<Call> {
  let bytes = 0
  let isLarge: boolean | undefined
  for (const call of calls) {
    isLarge ??= call.bytes >= LARGE_BYTES
    if (isLarge !== call.bytes >= LARGE_BYTES || !(isLarge ? allows.large : allows.small)) return
    yield call
    bytes += call.bytes
    if (bytes >= room) return
  }
}
