/** Measures memory usage, and detects growth in a series of measurements. */

const BARS = "▁▂▃▄▅▆▇█"
const MIB = 2 ** 20
/** A shorter series is dominated by startup effects, and is never reported as growing. */
const SAMPLES_MIN = 20

export interface MemoryUsage {
  readonly heapBytes: number
  readonly rssBytes: number
}

/** Measures this process after a garbage collection, which requires `--expose-gc`. */
export const measureMemory = (): MemoryUsage => {
  globalThis.gc?.()
  const { rss, heapUsed, arrayBuffers } = process.memoryUsage()
  return { heapBytes: heapUsed + arrayBuffers, rssBytes: rss }
}

/** Draws one bar per value, scaled from the lowest value to the highest. */
export const drawSparkline = (values: ReadonlyArray<number>): string => {
  const [min, max] = [Math.min(...values), Math.max(...values)]
  const level = (value: number): number =>
    max === min ? 0 : Math.round(((value - min) / (max - min)) * (BARS.length - 1))
  return values.map((value) => BARS[level(value)]!).join("")
}

const median = (values: ReadonlyArray<number>): number => {
  const sorted = [...values].sort((a, b) => a - b)
  const middle = sorted.length >> 1
  return sorted.length % 2 === 1 ? sorted[middle]! : (sorted[middle - 1]! + sorted[middle]!) / 2
}

/**
 * Estimates the total rise over a series with the Theil-Sen estimator, the median of the slopes
 * between all pairs of samples, which is robust to outliers.
 * @source Sen, J. Amer. Statist. Assoc. 63, 1968
 */
export const estimateRise = (values: ReadonlyArray<number>): number => {
  if (values.length < 2) return 0
  const slopes: Array<number> = []
  for (let i = 0; i < values.length; i++) {
    for (let j = i + 1; j < values.length; j++) slopes.push((values[j]! - values[i]!) / (j - i))
  }
  return median(slopes) * (values.length - 1)
}

export interface Verdict {
  readonly name: string
  readonly curve: string
  readonly medianMiB: number
  readonly riseMiB: number
  /** The largest rise that still counts as flat. */
  readonly riseMiBMax: number
  readonly flat: boolean
}

/**
 * Checks a series for growth, ignoring its first tenth as warmup. The series is flat if it rises by
 * at most `share` of its median or by at most `leastMiB`, whichever is larger.
 */
export const assessGrowth = (
  name: string,
  values: ReadonlyArray<number>,
  { share, leastMiB }: { readonly share: number; readonly leastMiB: number }
): Verdict => {
  const settled = values.slice(Math.floor(values.length / 10))
  const middle = median(settled) / MIB
  const riseMiB = estimateRise(settled) / MIB
  const riseMiBMax = Math.max(share * middle, leastMiB)
  const flat = settled.length < SAMPLES_MIN || riseMiB <= riseMiBMax
  return { name, curve: drawSparkline(values), medianMiB: middle, riseMiB, riseMiBMax, flat }
}

export const formatVerdict = ({ name, curve, medianMiB, riseMiB, riseMiBMax, flat }: Verdict) => {
  const rises = `${riseMiB >= 0 ? "+" : ""}${riseMiB.toFixed(1)} MiB`
  const verdict = flat ? "flat" : `GROWING (limit: +${riseMiBMax.toFixed(1)} MiB)`
  return `${name.padEnd(14)} ${curve} ${medianMiB.toFixed(1)} MiB, ${rises}: ${verdict}`
}
