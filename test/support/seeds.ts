import { readFileSync, writeFileSync } from "node:fs"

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

const KNOWN_SEEDS = new URL("knownSeeds.json", import.meta.url)

const readKnownSeeds = (): Record<string, number> => JSON.parse(readFileSync(KNOWN_SEEDS, "utf8"))

/**
 * Like {@link findSeed}, but begins with the seed that knownSeeds.json records for `situation`.
 * Runs are deterministic, so this passes exactly when the plain search does, and an outdated seed
 * costs only time. With `ACCEPT=1`, it records the seed that it finds.
 */
export const findKnownSeed: typeof findSeed = (situation, seedsMax, reaches) => {
  const known = readKnownSeeds()[situation]
  if (known !== undefined && known <= seedsMax && reaches(known)) return known
  const seed = findSeed(situation, seedsMax, reaches)
  if (process.env["ACCEPT"] === "1") {
    const entries = Object.entries({ ...readKnownSeeds(), [situation]: seed }).sort()
    writeFileSync(KNOWN_SEEDS, `${JSON.stringify(Object.fromEntries(entries), null, 2)}\n`)
  }
  return seed
}
