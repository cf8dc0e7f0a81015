/**
 * Detects a primary that avoids timeouts but delivers less than a quarter of the group's earlier
 * peak throughput, under at least the same load.
 *
 * A measurement spans several consecutive ticks of the replica's timer. Its throughput is the
 * number of calls that ended, and its load is the total time for which calls were pending. Sampling
 * the load at the ticks instead would let a client falsify it by timing its calls.
 *
 * A client must not be able to make a correct primary look slow, so two more conditions apply:
 * - The bytes served must drop too, because larger calls take longer.
 * - The primary must have had the calls. A low measurement therefore only starts a *probation*, in
 *   which the replica relays every call at once. A low measurement during probation is conclusive.
 *
 * @source Clement et al., Making Byzantine fault tolerant systems tolerate Byzantine faults, NSDI
 * 2009: expected throughput
 */

/** The calls that have ended, the size of their requests, and the time that all calls waited. */
interface Work {
  readonly calls: number
  readonly bytes: number
  readonly waitedMs: number
}

interface Totals extends Work {
  /** The size of the batches that have committed. */
  readonly committedBytes: number
}

export interface Throughput {
  /** The work that had ended when the current measurement began. */
  readonly completed: Totals
  /** The number of ticks in the current measurement. */
  readonly ticks: number
  /** The measurement in which the most calls ended. */
  readonly peak: Work
  /** The number of ticks that remain in the probation, or 0 if there is none. */
  readonly probationTicks: number
  /** Whether the last measurement showed that the primary is slow. */
  readonly slow: boolean
}

/** The length of a measurement, in consecutive ticks with open calls. */
const SAMPLE_TICKS = 8
/** A Byzantine primary can be slow between two probations, so a probation is comparatively long. */
const PROBATION_TICKS = 16 * SAMPLE_TICKS

const NO_WORK: Work = { calls: 0, bytes: 0, waitedMs: 0 }

export const INITIAL_THROUGHPUT: Throughput = {
  completed: { ...NO_WORK, committedBytes: 0 },
  ticks: 0,
  peak: NO_WORK,
  probationTicks: 0,
  slow: false
}

/**
 * Updates the measurement at a tick.
 *
 * @param completed the work that has ended at this replica since it started
 * @param open the number of calls that are currently open
 * @param isArriving whether the view timer has paused for a proposal, which must count once it ends
 */
export const sampleThroughput = (
  before: Throughput,
  completed: Totals,
  open: number,
  isArriving = false
): Throughput => {
  const { peak, ticks } = before
  const current = { ...before, probationTicks: Math.max(0, before.probationTicks - 1), slow: false }
  const next = { ...current, completed, ticks: 0 }
  if (open === 0) return next
  if (ticks < SAMPLE_TICKS || isArriving) return { ...current, ticks: ticks + 1 }
  const calls = completed.calls - before.completed.calls
  // A client can inflate `bytes` by sending this replica a larger request under the same ID.
  // The primary can inflate `committedBytes` by proposing a request twice.
  const bytes = Math.min(
    completed.bytes - before.completed.bytes,
    completed.committedBytes - before.completed.committedBytes
  )
  const waitedMs = completed.waitedMs - before.completed.waitedMs
  if (calls >= peak.calls) return { ...next, peak: { calls, bytes, waitedMs } }
  // Low throughput is the primary's fault only if the load has not dropped too.
  if (waitedMs < peak.waitedMs || 4 * calls >= peak.calls || 4 * bytes >= peak.bytes) return next
  return { ...next, probationTicks: PROBATION_TICKS, slow: before.probationTicks > 0 }
}

/** Halves the expected throughput for a new primary, as the load or hardware may have changed. */
export const lowerExpectation = ({ completed, peak }: Throughput): Throughput => ({
  ...INITIAL_THROUGHPUT,
  completed,
  peak: { ...peak, calls: Math.floor(peak.calls / 2), bytes: Math.floor(peak.bytes / 2) }
})
