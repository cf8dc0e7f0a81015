/** The factor that scales seed counts, which `npm run test:long` raises. */
const TIMES = Number(process.env["SEEDS_TIMES"] ?? 1)

export const scaleSeeds = (seeds: number): number => Math.ceil(seeds * TIMES)

/**
 * Calls `reaches` with seeds from 1 until it returns true, and returns that seed. Use it instead of
 * a fixed seed, whose run changes with the simulator. `seedsMax` should be about 20 times the
 * number of seeds that the search usually needs.
 */
export const findSeed = (
  situation: string,
  seedsMax: number,
  reaches: (seed: number) => boolean
): number => {
  for (let seed = 1; seed <= seedsMax; seed++) if (reaches(seed)) return seed
  throw new Error(`none of ${seedsMax} seeds produced ${situation}`)
}
