/**
 * Detects a primary that avoids timeouts but delivers less than a quarter of the group's earlier
 * peak throughput, under at least the same load.
 *
 * A measurement spans several consecutive ticks of the replica's timer, with calls in each. Its
 * throughput is the number of operations that executed, and its load is the total time for which
 * those were pending. Neither figure depends on how clients bundle or time their operations.
 *
 * A client must not be able to make a correct primary look slow, so two more conditions apply:
 * - The bytes served must drop too, because larger calls take longer.
 * - The primary must have had the calls. A low measurement therefore only starts a *probation*, in
 *   which the replica relays every call at once. A low measurement during probation is conclusive.
 *
 * @source Clement et al., Making Byzantine fault tolerant systems tolerate Byzantine faults, NSDI
 * 2009: expected throughput
 */

/** The operations that have executed, their size, and the total time that they waited. */
interface Work {
  readonly operations: number
  readonly bytes: number
  readonly waitedMs: number
}

/** A replica's counters. See `PendingCalls`. */
interface Totals {
  readonly executedOperations: number
  readonly endedCount: number
  readonly endedBytes: number
  readonly endedMs: number
  /** The size of the batches that have committed. */
  readonly committedBytes: number
}

export interface Throughput {
  /** The work that had ended when the current measurement began. */
  readonly completed: Totals
  /** `endedCount` at the last tick. */
  readonly lastEndedCount: number
  /** The number of ticks in the current measurement. */
  readonly ticks: number
  /** The measurement in which the most operations executed. */
  readonly peak: Work
  /** The number of ticks that remain in the probation, or 0 if there is none. */
  readonly probationTicks: number
  /** Whether the last measurement showed that the primary is slow. */
  readonly slow: boolean
}

/** The length of a measurement, in ticks. */
const SAMPLE_TICKS = 8
/** A Byzantine primary can be slow between two probations, so a probation is comparatively long. */
const PROBATION_TICKS = 16 * SAMPLE_TICKS

const NO_WORK: Work = { operations: 0, bytes: 0, waitedMs: 0 }

export const INITIAL_THROUGHPUT: Throughput = {
  completed: {
    executedOperations: 0,
    endedCount: 0,
    endedBytes: 0,
    endedMs: 0,
    committedBytes: 0
  },
  lastEndedCount: 0,
  ticks: 0,
  peak: NO_WORK,
  probationTicks: 0,
  slow: false
}

interface Conditions {
  readonly tickMs: number
  readonly hasPendingCalls: boolean
  /** False if something other than the primary may be slow, which voids the measurement. */
  readonly isComparable: boolean
  /** Whether the view timer has paused for a proposal, which must count once it ends. */
  readonly isArriving: boolean
}

/** Returns the work that was done between two readings of the counters. */
const measure = (from: Totals, to: Totals): Work => {
  const [operations, calls] = [
    to.executedOperations - from.executedOperations,
    to.endedCount - from.endedCount
  ]
  return {
    operations,
    // A client can inflate `endedBytes` by sending this replica a larger request under the same ID.
    // The primary can inflate `committedBytes` by proposing a request twice.
    bytes: Math.min(to.endedBytes - from.endedBytes, to.committedBytes - from.committedBytes),
    waitedMs: (to.endedMs - from.endedMs) * Math.max(1, operations / Math.max(1, calls))
  }
}

/**
 * Updates the measurement at a tick.
 *
 * @param completed the work that has ended at this replica since it started
 */
export const sampleThroughput = (
  before: Throughput,
  completed: Totals,
  { tickMs, hasPendingCalls, isComparable, isArriving }: Conditions
): Throughput => {
  const { peak, ticks } = before
  const probationTicks = Math.max(0, before.probationTicks - 1)
  const current = { ...before, lastEndedCount: completed.endedCount, probationTicks, slow: false }
  const next = { ...current, completed, ticks: 0 }
  const wasIdle = !hasPendingCalls && completed.endedCount === before.lastEndedCount
  if (wasIdle || !isComparable) return next
  if (ticks < SAMPLE_TICKS || isArriving) return { ...current, ticks: ticks + 1 }
  const work = measure(before.completed, completed)
  const { operations, bytes, waitedMs } = work
  // With less than one operation pending on average, throughput depends on the clients.
  if (waitedMs < ticks * tickMs) return next
  if (operations >= peak.operations) return { ...next, peak: work }
  // Low throughput is the primary's fault only if the load has not dropped too.
  if (waitedMs < peak.waitedMs || 4 * operations >= peak.operations || 4 * bytes >= peak.bytes)
    return next
  return { ...next, probationTicks: PROBATION_TICKS, slow: before.probationTicks > 0 }
}

/** Halves the expected throughput for a new primary, as the load or hardware may have changed. */
export const lowerExpectation = ({ completed, peak }: Throughput): Throughput => ({
  ...INITIAL_THROUGHPUT,
  completed,
  peak: { ...peak, operations: Math.floor(peak.operations / 2), bytes: Math.floor(peak.bytes / 2) }
})
