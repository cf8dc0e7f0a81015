import { expect, it } from "vitest"
import { analyzeTimeline, isWarmingUp } from "./timeline.ts"

const DURATIONS = { warmupSeconds: 8, seconds: 6 }
const CRASH = { kind: "crash", nodes: [1], isFromStart: false } as const

/** Returns the calls that succeed in each 10 ms. */
const complete = (getCalls: (ms: number) => number) =>
  Array.from({ length: 1_400 }, (_, i) => 10 * (i + 1) - 8_000)
    .map((ms) => [ms, getCalls(ms)] as const)
    .filter(([, calls]) => calls > 0)
const except = (isStalled: (ms: number) => boolean, unfinished = 0) => ({
  completions: complete((ms) => (isStalled(ms) ? 0 : 1)),
  errors: 0,
  unfinished
})

it.each([
  ["is not affected", () => false, { longestGapMs: 10, recoveryMs: 0 }],
  ["is slow", (ms: number) => ms % 2_500 !== 0, { longestGapMs: 2_500, recoveryMs: 0 }],
  ["always pauses", (ms: number) => (ms + 8_000) % 1_000 > 750, { recoveryMs: 0 }],
  [
    "had a hiccup before",
    (ms: number) => (ms > -1_000 && ms < -500) || (ms > 0 && ms < 900),
    { longestGapMs: 900, recoveryMs: 900 }
  ],
  ["fails over", (ms: number) => ms > 20 && ms < 900, { longestGapMs: 880, recoveryMs: 900 }],
  [
    "fails over twice",
    (ms: number) => ms > 0 && ms < 1_500 && ms !== 1_000,
    { longestGapMs: 1_000, recoveryMs: 1_500 }
  ]
])("analyzeTimeline times the recovery of a group that %s", (_, isStalled, expected) => {
  const result = analyzeTimeline(except(isStalled), DURATIONS, CRASH)
  expect(result).toMatchObject({ ...expected, warnings: [] })
})

it.each([
  ["stops permanently", (ms: number) => ms > 20, 5_980],
  ["stalls again and again", (ms: number) => ms > 0 && ms % 1_000 > 100, 900],
  ["never completes a call", () => true, 6_000]
])("analyzeTimeline warns of a group that %s", (_, isStalled, longestGapMs) => {
  for (const isFromStart of [false, true]) {
    const result = analyzeTimeline(except(isStalled, 1), DURATIONS, { ...CRASH, isFromStart })
    expect(result).toMatchObject({ longestGapMs, warnings: ["not recovered"] })
    expect(result.recoveryMs).toBeUndefined()
  }
})

it("analyzeTimeline warns if a failover from the start outlasts the warm-up", () => {
  const late = except((ms) => ms < 3_500)
  const { warnings } = analyzeTimeline(late, DURATIONS, { ...CRASH, isFromStart: true })
  expect(warnings).toEqual(["not warm"])
})

it("analyzeTimeline plots regular bursts as a constant throughput", () => {
  const bursts = except((ms) => ms % 250 !== 0)
  for (const [, opsPerSec] of analyzeTimeline(bursts, DURATIONS, CRASH).timeline)
    expect(opsPerSec).toBeCloseTo(4)
})

it("analyzeTimeline never averages over the moment of a fault", () => {
  const dead = except((ms) => ms > 0)
  for (const [second, opsPerSec] of analyzeTimeline(dead, DURATIONS, CRASH).timeline)
    expect(opsPerSec).toBeCloseTo(second < 0 ? 100 : 0, -1.1)
})

it.each([
  ["is constant", () => 1, false],
  ["rises for four seconds", (ms: number) => Math.min(8_000 + ms, 4_000), false],
  ["rises throughout", (ms: number) => 8_000 + ms, true]
])("isWarmingUp judges a throughput that %s", (_, getCalls, expected) => {
  expect(isWarmingUp(complete(getCalls), { fromMs: -8_000, toMs: 0 }, 1)).toBe(expected)
})
