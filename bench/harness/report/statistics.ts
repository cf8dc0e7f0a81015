/** A sample median with a distribution-free confidence interval. */
export interface Interval {
  readonly median: number
  readonly low: number
  readonly high: number
  /** The confidence level: the probability that the interval covers the true median. */
  readonly confidence: number
}

/** The target confidence level. Fewer than six values cannot reach it, and get their full range. */
const CONFIDENCE = 0.95

/**
 * Computes a confidence interval for the median from order statistics. Each value is below the true
 * median with probability 1/2, so the number of such values is binomially distributed. For example,
 * the second and ninth of ten sorted values bound a 97.9% interval.
 *
 * @source David, Nagaraja, Order Statistics, 2003, section 7.1
 */
export const computeInterval = (values: ReadonlyArray<number>): Interval => {
  const sorted = values.toSorted((a, b) => a - b)
  const { length } = sorted
  const median = (sorted[(length - 1) >> 1]! + sorted[length >> 1]!) / 2
  // The interval omits `leftOut` values at each end, so it misses the true median if at most
  // `leftOut` values lie on one side of that median. `missProbability` is the probability of a
  // miss, and `chance` is the term that omitting one more value adds to it. The loop narrows the
  // interval for as long as the confidence stays at or above the target.
  let chance = 2 ** (1 - length)
  let missProbability = chance
  for (let leftOut = 0; ; leftOut++) {
    chance *= (length - leftOut) / (leftOut + 1)
    if (missProbability + chance > 1 - CONFIDENCE)
      return {
        median,
        low: sorted[leftOut]!,
        high: sorted.at(-1 - leftOut)!,
        confidence: 1 - missProbability
      }
    missProbability += chance
  }
}
