/**
 * `npm test` runs a third of the seeds, so that people run it often. `.ci/run` runs them all, and
 * `npm run test:long` many times as many.
 */
const TIMES = Number(process.env["SEEDS_TIMES"] ?? 1 / 3)

export const scaleSeeds = (slice: number): number => Math.ceil(slice * TIMES)

/** Returns every third case in `npm test`, and all of them in `.ci/run`. */
export const sampleCases = <T>(cases: ReadonlyArray<T>): ReadonlyArray<T> => {
  const every = Math.max(1, Math.round(1 / TIMES))
  return cases.filter((_, i) => i % every === 0)
}
