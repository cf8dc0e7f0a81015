import { expect, it } from "vitest"
import { analyzeTimeline, isWarmingUp } from "./timeline.ts"

const DURATIONS = { warmupSeconds: 8, seconds: 6 }
const CRASH = { kind: "crash", nodes: [1], isFromStart: false } as const

/** Returns the calls that succeed in each 10 ms. */
const complete = (getCalls: (ms: number) => number) =>
  Array.from({ length: 1_400 }, (_, i) => 10 * (i + 1) - 8_000)
    .map((ms) => [ms, getCalls(ms)] as const)
    .filter(([, calls]) => calls > 0)
const except = (isStalled: (ms: number) => boolean) => complete((ms) => (isStalled(ms) ? 0 : 1))

it.each([
  ["is not affected", () => false, { longestGapMs: 10, recoveryMs: 0 }],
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
    const result = analyzeTimeline(except(isStalled), DURATIONS, { ...CRASH, isFromStart })
    expect(result).toMatchObject({ longestGapMs, warnings: ["not recovered"] })
    expect(result.recoveryMs).toBeUndefined()
  }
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
  expect(isWarmingUp(complete(getCalls), 8, 1)).toBe(expected)
})
