/**
 * Detects a primary that avoids timeouts but delivers less than a quarter of the group's earlier
 * peak throughput, under at least the same load.
 *
 * The replica samples its pending client calls at each tick of its timer. A measurement spans
 * several consecutive ticks. Its throughput is the number of calls that ended, and its load is the
 * sum of the pending calls over those ticks.
 *
 * @source Clement et al., Making Byzantine fault tolerant systems tolerate Byzantine faults, NSDI
 * 2009: expected throughput
 */

export interface Throughput {
  /** The number of calls that had ended when the current measurement began. */
  readonly completed: number
  /** The number of ticks in the current measurement, and its load so far. */
  readonly ticks: number
  readonly pendingSum: number
  /** The highest throughput of any measurement, and the load during that measurement. */
  readonly peak: number
  readonly peakPendingSum: number
  /** Whether the last measurement fell below a quarter of `peak`, under at least the same load. */
  readonly slow: boolean
}

/** The length of a measurement, in consecutive ticks with open calls. */
const SAMPLE_TICKS = 8

export const INITIAL_THROUGHPUT: Throughput = {
  completed: 0,
  ticks: 0,
  peak: 0,
  peakPendingSum: 0,
  slow: false,
  pendingSum: 0
}

/**
 * Updates the measurement at a tick.
 *
 * @param completed the number of calls that have ended at this replica since it started
 * @param open the number of calls that are currently open
 */
export const sampleThroughput = (
  throughput: Throughput,
  completed: number,
  open: number
): Throughput => {
  const { peak } = throughput
  const next = { ...throughput, completed, ticks: 0, pendingSum: 0, slow: false }
  if (open === 0) return next
  const pendingSum = throughput.pendingSum + open
  if (throughput.ticks < SAMPLE_TICKS)
    return { ...throughput, ticks: throughput.ticks + 1, pendingSum, slow: false }
  const done = completed - throughput.completed
  if (done >= peak) return { ...next, peak: done, peakPendingSum: pendingSum }
  // Low throughput is the primary's fault only if the load has not dropped too. Load is summed over
  // all ticks, because the number of pending calls at a single tick can be unrepresentative.
  return { ...next, slow: pendingSum >= throughput.peakPendingSum && 4 * done < peak }
}

/** Halves the expected throughput for a new primary, as the load or hardware may have changed. */
export const lowerExpectation = (throughput: Throughput): Throughput => ({
  ...throughput,
  ticks: 0,
  pendingSum: 0,
  peak: Math.floor(throughput.peak / 2),
  slow: false
})
