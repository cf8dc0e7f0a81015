/** Decides when real processes have warmed up, under the load that will be measured. */
import type { Load } from "../../src/telemetry/loadGenerator.ts"

const DURATION_FACTOR_MAX = 6
const TOLERANCE = 0.05

/** The number of calls that have succeeded, and the time at which it was read. */
export type Sample = readonly [calls: number, ms: number]

/**
 * Returns true if the throughput in the last two quarters of the warm-up differs by less than 5%.
 * Comparing consecutive seconds would not suffice: a JVM, for example, keeps speeding up for a
 * minute, but by less than 5% per second.
 *
 * @param slack the number of calls by which the quarters may differ in any case
 */
const isSteady = (samples: ReadonlyArray<Sample>, slack: number): boolean => {
  const quarter = samples.length >> 2
  if (quarter === 0) return false
  const [[calls0, ms0], [calls1, ms1], [calls2, ms2]] = [2, 1, 0].map(
    (back) => samples.at(-1 - back * quarter)!
  ) as [Sample, Sample, Sample]
  const [last, expected] = [calls2 - calls1, ((calls1 - calls0) * (ms2 - ms1)) / (ms1 - ms0)]
  return last > 0 && expected > 0 && Math.abs(last - expected) <= Math.max(TOLERANCE * last, slack)
}

/**
 * Waits until the throughput is steady, and returns false if it does not become so.
 * @param sample waits for the given time, and then takes a sample
 */
export const warmUp = async (
  { inflight = 1 }: Load,
  seconds: number,
  sample: (afterMs: number) => Promise<Sample>
): Promise<boolean> => {
  const samples = [await sample(0)]
  for (;;) {
    samples.push(await sample(1000 * Math.min(1, seconds / 8)))
    const elapsed = (samples.at(-1)![1] - samples[0]![1]) / 1000
    if (elapsed >= seconds && isSteady(samples, 0)) return true
    // All calls in flight can end together, so a slow system's counts may never be within 5%.
    if (elapsed >= DURATION_FACTOR_MAX * seconds) return isSteady(samples, inflight)
  }
}
