/**
 * Analyzes when a run's calls succeeded. Times are relative to the start of the measurement,
 * at which a fault strikes.
 */
import type { LoadResult } from "../../src/telemetry/loadGenerator.ts"
import type { FaultPlan } from "./faults.ts"

type Completions = LoadResult["completions"]

/** The number of intervals in a plot of the throughput. */
const INTERVALS = 24
/** A gap is a stall if it is this much longer than the normal gaps, and longer than a hiccup. */
const STALL = { factor: 3, msMin: 200 }
/** The system is still warming up if its rate rises by this factor in a quarter of the run. */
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

/** What a load generator has observed. */
type Observed = Pick<LoadResult, "completions" | "errors" | "unfinished">

const select = (completions: Completions, fromMs: number, toMs: number): Completions =>
  completions.filter(([ms]) => ms > fromMs && ms <= toMs)

const count = (completions: Completions, fromMs: number, toMs: number): number =>
  select(completions, fromMs, toMs).reduce((sum, [, calls]) => sum + calls, 0)

const listGaps = (completions: Completions, fromMs: number, toMs: number) => {
  const ends = [...select(completions, fromMs, toMs).map(([ms]) => ms), toMs]
  return ends.map((endMs, i) => ({ endMs, ms: endMs - (ends[i - 1] ?? fromMs) }))
}

/** Returns the median gap, weighted by time: it reflects batching, but ignores a single hiccup. */
const getUsualGapMs = (completions: Completions, fromMs: number, toMs: number): number => {
  const gaps = listGaps(completions, fromMs, toMs).sort((a, b) => a.ms - b.ms)
  let leftMs = (toMs - fromMs) / 2
  return gaps.find(({ ms }) => (leftMs -= ms) <= 0)!.ms
}

/** Returns the longest pause that occurs at least twice, which is the second longest gap. */
const getRecurringGapMs = (completions: Completions, fromMs: number, toMs: number): number =>
  listGaps(completions, fromMs, toMs).sort((a, b) => b.ms - a.ms)[1]?.ms ?? 0

/**
 * Shows the whole warm-up, unless that would leave little room for the effect of a fault. Calls
 * succeed in bursts, which would make a steady rate oscillate. Each burst is therefore spread over
 * the time until the next one, up to `spreadMsMax`.
 */
const plot = (
  completions: Completions,
  { warmupSeconds, seconds }: Durations,
  isStruck: boolean,
  spreadMsMax: number
) => {
  const before = isStruck ? Math.min(warmupSeconds, seconds / 3) : warmupSeconds
  // One interval must begin exactly with the measurement.
  const after = Math.ceil((INTERVALS * seconds) / (before + seconds))
  const step = seconds / after
  const first = -Math.floor(before / step)
  const countUntil = (second: number): number =>
    completions.reduce((sum, [ms, calls], i) => {
      const gapMs = (completions[i + 1]?.[0] ?? ms + spreadMsMax / 2) - ms
      const share = (1000 * second - ms) / Math.max(Math.min(gapMs, spreadMsMax), 0.001)
      return sum + calls * Math.min(Math.max(share, 0), 1)
    }, 0)
  return Array.from({ length: after - first }, (_, i) => {
    const [from, to] = [(first + i) * step, (first + i + 1) * step]
    return [from + step / 2, (countUntil(to) - countUntil(from)) / step] as const
  })
}

/** A group has not recovered if it still stalls in the last third of the measurement. */
export const analyzeTimeline = (
  { completions, errors, unfinished }: Observed,
  durations: Durations,
  { kind, isFromStart }: FaultPlan
): Timeline & { readonly warnings: ReadonlyArray<string> } => {
  const [warmupMs, windowMs] = [1000 * durations.warmupSeconds, 1000 * durations.seconds]
  const isStruck = kind !== "none" && !isFromStart
  const beforeMs = getUsualGapMs(completions, -warmupMs, 0)
  const usualMs = isStruck ? beforeMs : getUsualGapMs(completions, 0, windowMs)
  const timeline = plot(completions, durations, isStruck, 2 * usualMs)
  if (kind === "none") return { timeline, warnings: [] }
  const normalMs = Math.min(
    Math.max(beforeMs, getRecurringGapMs(completions, -warmupMs / 2, 0)),
    // The warm-up may consist of the failover.
    isFromStart ? getRecurringGapMs(completions, 0, windowMs) : Number.POSITIVE_INFINITY
  )
  // In a short window, only the calls that never succeed tell a dead group from a slow one.
  const stallMsMax = errors + unfinished > 0 ? windowMs / 3 : Number.POSITIVE_INFINITY
  const stallMs = Math.min(Math.max(STALL.factor * normalMs, STALL.msMin), stallMsMax)
  const gaps = listGaps(completions, 0, windowMs)
  const recoveryMs = gaps.findLast(({ ms }) => ms > stallMs)?.endMs ?? 0
  const result = { timeline, longestGapMs: gaps.reduce((most, { ms }) => Math.max(most, ms), 0) }
  if (recoveryMs > (2 * windowMs) / 3) return { ...result, warnings: ["not recovered"] }
  if (isStruck) return { ...result, recoveryMs, warnings: [] }
  // The failover has outlasted the warm-up.
  return { ...result, warnings: recoveryMs > 0 ? ["not warm"] : [] }
}

/**
 * Compares the last two quarters of a period, once. The answer never changes the duration of the
 * warm-up, because a noisy test that is repeated until it passes will pass by chance.
 *
 * @param period the time during which the conditions do not change
 * @param slack the number of calls that can end together
 */
export const isWarmingUp = (
  completions: Completions,
  { fromMs, toMs }: { readonly fromMs: number; readonly toMs: number },
  slack: number
): boolean => {
  const quarterMs = (toMs - fromMs) / 4
  const earlier = count(completions, toMs - 2 * quarterMs, toMs - quarterMs)
  return count(completions, toMs - quarterMs, toMs) > WARMING_FACTOR * earlier + slack
}
