/**
 * Finds a primary that answers, but much slower than the group did before.
 * @source Clement et al., Making Byzantine fault tolerant systems tolerate Byzantine faults, NSDI
 * 2009: expected throughput
 */

export interface Pace {
  /** The number of calls that had ended when the current measurement began. */
  readonly ended: number
  /** The looks since then, all with open calls, and the sum of the open calls at those looks. */
  readonly looks: number
  readonly waited: number
  /** The most calls that ended during one measurement, and the value of `waited` at that time. */
  readonly most: number
  readonly open: number
  /** Whether far fewer calls ended during the last measurement, although as many were open. */
  readonly slow: boolean
}

/** Looks in a row, all with open calls, whose sum a node compares with earlier ones. */
const LOOKS = 8

export const initialPace: Pace = { ended: 0, looks: 0, most: 0, open: 0, slow: false, waited: 0 }

/**
 * @param ended calls that have ended at this node since it started
 * @param open calls that are open now
 */
export const paceAfter = (pace: Pace, ended: number, open: number): Pace => {
  const { most } = pace
  const next = { ...pace, ended, looks: 0, waited: 0, slow: false }
  if (open === 0) return next
  const waited = pace.waited + open
  if (pace.looks < LOOKS) return { ...pace, looks: pace.looks + 1, waited, slow: false }
  const done = ended - pace.ended
  if (done >= most) return { ...next, most: done, open: waited }
  // With fewer clients it is natural that fewer calls end. All looks count: 63 of 64 clients may
  // have left just before the last one, and the one that stayed did not make all those calls.
  return { ...next, slow: waited >= pace.open && 4 * done < most }
}

/** The next primary is held to half of it, because the calls or the machines may have changed. */
export const paceExpected = (pace: Pace): Pace => ({
  ...pace,
  looks: 0,
  waited: 0,
  most: Math.floor(pace.most / 2),
  slow: false
})
