/**
 * Finds a primary that answers, but much slower than the group did before.
 * @source Clement et al., Making Byzantine fault tolerant systems tolerate Byzantine faults, NSDI
 * 2009: expected throughput
 */

export interface Throughput {
  /** The number of calls that had ended when the current measurement began. */
  readonly completed: number
  /** The looks since then, all with open calls, and the sum of the open calls at those looks. */
  readonly ticks: number
  readonly pendingSum: number
  /**
   * The most calls that ended during one measurement, and the value of `pendingSum` at that time.
   */
  readonly peak: number
  readonly peakPendingSum: number
  /** Whether far fewer calls ended during the last measurement, although as many were open. */
  readonly slow: boolean
}

/** Looks in a row, all with open calls, whose sum a node compares with earlier ones. */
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
 * @param completed calls that have ended at this node since it started
 * @param open calls that are open now
 */
export const sampleThroughput = (pace: Throughput, completed: number, open: number): Throughput => {
  const { peak } = pace
  const next = { ...pace, completed, ticks: 0, pendingSum: 0, slow: false }
  if (open === 0) return next
  const pendingSum = pace.pendingSum + open
  if (pace.ticks < SAMPLE_TICKS) return { ...pace, ticks: pace.ticks + 1, pendingSum, slow: false }
  const done = completed - pace.completed
  if (done >= peak) return { ...next, peak: done, peakPendingSum: pendingSum }
  // With fewer clients it is natural that fewer calls end. All looks count: 63 of 64 clients may
  // have left just before the last one, and the one that stayed did not make all those calls.
  return { ...next, slow: pendingSum >= pace.peakPendingSum && 4 * done < peak }
}

/** The next primary is held to half of it, because the calls or the machines may have changed. */
export const lowerExpectation = (pace: Throughput): Throughput => ({
  ...pace,
  ticks: 0,
  pendingSum: 0,
  peak: Math.floor(pace.peak / 2),
  slow: false
})
