/**
 * Analyzes when a run's calls succeeded. Times are relative to the start of the measurement,
 * at which a fault strikes.
 */
import type { LoadResult } from "../../src/telemetry/loadGenerator.ts"
import type { FaultPlan } from "./faults.ts"

type Completions = LoadResult["completions"]

/** The number of intervals in a plot of the throughput. */
const INTERVALS = 24
/** A gap is a stall if it is this much longer than any before the fault, and than any hiccup. */
const STALL = { factor: 3, msMin: 200 }
/** The system is still warming up if its rate rises by this factor in a quarter of the warm-up. */
const WARMING_FACTOR = 1.15

export interface Timeline {
  /** The throughput in consecutive intervals, each with the time of its middle. */
  readonly timeline: ReadonlyArray<readonly [second: number, opsPerSec: number]>
  /** Under a fault, the longest time without a successful call. */
  readonly longestGapMs?: number
  /** The time from the fault to the end of the last stall. Absent if the stalls did not end. */
  readonly recoveryMs?: number
}

interface Durations {
  readonly warmupSeconds: number
  readonly seconds: number
}

const select = (completions: Completions, fromMs: number, toMs: number): Completions =>
  completions.filter(([ms]) => ms > fromMs && ms <= toMs)

const count = (completions: Completions, fromMs: number, toMs: number): number =>
  select(completions, fromMs, toMs).reduce((sum, [, calls]) => sum + calls, 0)

const listGaps = (completions: Completions, fromMs: number, toMs: number) => {
  const ends = [...select(completions, fromMs, toMs).map(([ms]) => ms), toMs]
  return ends.map((endMs, i) => ({ endMs, ms: endMs - (ends[i - 1] ?? fromMs) }))
}

const getLongest = (gaps: ReadonlyArray<{ readonly ms: number }>): number =>
  gaps.reduce((longest, { ms }) => Math.max(longest, ms), 0)

/** Shows the whole warm-up, unless that would leave little room for the effect of a fault. */
const plot = (completions: Completions, durations: Durations, isStruck: boolean) => {
  const { warmupSeconds, seconds } = durations
  const before = isStruck ? Math.min(warmupSeconds, seconds / 3) : warmupSeconds
  // One interval must begin exactly with the measurement.
  const after = Math.ceil((INTERVALS * seconds) / (before + seconds))
  const step = seconds / after
  const first = -Math.floor(before / step)
  return Array.from({ length: after - first }, (_, i) => {
    const from = (first + i) * step
    return [from + step / 2, count(completions, 1000 * from, 1000 * (from + step)) / step] as const
  })
}

/** A group has not recovered if it still stalls in the last third of the measurement. */
export const analyzeTimeline = (
  completions: Completions,
  durations: Durations,
  { kind, isFromStart }: FaultPlan
): Timeline & { readonly warnings: ReadonlyArray<string> } => {
  const timeline = plot(completions, durations, kind !== "none" && !isFromStart)
  if (kind === "none") return { timeline, warnings: [] }
  const windowMs = 1000 * durations.seconds
  const usualMs = getLongest(listGaps(completions, -500 * durations.warmupSeconds, 0))
  const stallMs = Math.min(Math.max(STALL.factor * usualMs, STALL.msMin), windowMs / 3)
  const gaps = listGaps(completions, 0, windowMs)
  const recoveryMs = gaps.findLast(({ ms }) => ms > stallMs)?.endMs ?? 0
  const result = { timeline, longestGapMs: getLongest(gaps) }
  if (recoveryMs > (2 * windowMs) / 3) return { ...result, warnings: ["not recovered"] }
  return { ...result, ...(!isFromStart && { recoveryMs }), warnings: [] }
}

/**
 * Compares the last two quarters of the warm-up, once. The answer never changes the duration of the
 * warm-up, because a noisy test that is repeated until it passes will pass by chance.
 *
 * @param slack the number of calls that can end together
 */
export const isWarmingUp = (completions: Completions, warmupSeconds: number, slack: number) => {
  const quarterMs = 250 * warmupSeconds
  const earlier = count(completions, -2 * quarterMs, -quarterMs)
  return count(completions, -quarterMs, 0) > WARMING_FACTOR * earlier + slack
}
