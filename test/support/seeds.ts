/** The factor that scales seed counts, which `npm run test:long` raises. */
const TIMES = Number(process.env["SEEDS_TIMES"] ?? 1)

export const scaleSeeds = (seeds: number): number => Math.ceil(seeds * TIMES)
