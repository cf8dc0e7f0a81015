/** Tests the statistics and the formatting of benchmark comparisons. */

import { expect, it } from "vitest"
import { computeInterval } from "../../apps/benchmark/report/statistics.ts"
import {
  computeMedians,
  computeRatio,
  formatComparisonRow,
  formatRatio,
  type Result
} from "./report.ts"

const upTo = (count: number) => Array.from({ length: count }, (_, i) => count - i)

it.each([
  [10, 5.5, 2, 9, 0.979],
  [6, 3.5, 1, 6, 0.969],
  [20, 10.5, 6, 15, 0.959]
])("computeInterval reaches at least 95%% confidence with %i values", (count, ...expected) => {
  const { median, low, high, confidence } = computeInterval(upTo(count))
  expect([median, low, high, Math.round(confidence * 1000) / 1000]).toEqual(expected)
})

it("computeInterval returns the full range for fewer than six values", () => {
  expect(computeInterval(upTo(5))).toEqual({ median: 3, low: 1, high: 5, confidence: 0.9375 })
  expect(computeInterval([7])).toEqual({ median: 7, low: 7, high: 7, confidence: 0 })
})

const makeResults = (bench: string, rates: ReadonlyArray<number>) =>
  rates.map((opsPerSec, i) => {
    const own = { bench, opsPerSec, errors: 1, notWarm: i % 2 }
    return { security: "plaintext", cpuUsPerOp: 2, p99Us: opsPerSec, ...own } as unknown as Result
  })

it("pairs ratios by round, and reports no significant difference if the CI includes 1", () => {
  const [one, other] = [makeResults("one", [10, 30, 20]), makeResults("other", [20, 20, 20])]
  expect(formatRatio(computeRatio(one, other))).toBe(
    "one/other: throughput ratio 1 (75% CI 0.5–1.5; no significant difference), " +
      "CPU per operation ratio 1, " +
      "p99 latency ratio 1 (75% CI 0.5–1.5; no significant difference)"
  )
  expect(formatRatio(computeRatio(other, makeResults("slow", [10, 5, 8])))).toMatch(
    /: throughput ratio 2.5 \(75% CI 2–4\),/
  )
})

it("formatComparisonRow prints a value once if all benchmarks share it", () => {
  const point = { inflight: 64, payloadBytes: 16, p99Us: 900, cpuUsPerOp: 2, rssMiB: 70 }
  const [one, other] = ["one", "other"].map((bench, i) =>
    makeResults(bench, [3000 - i * 1000]).map((result) => ({ ...result, ...point }))
  ) as [Array<Result>, Array<Result>]
  expect(formatComparisonRow([one[0]!, other[0]!], computeRatio(one, other))).toBe(
    "| one / other | 64 | 16 | 3,000 / 2,000 | 900 | 2 | 70 | 0 | 1.5 | 1 |"
  )
})

it("computeMedians takes medians of metrics, but sums errors and incomplete warm-ups", () => {
  const expected = { bench: "one", opsPerSec: 20, errors: 3, notWarm: 1 }
  expect(computeMedians(makeResults("one", [10, 30, 20]))).toMatchObject(expected)
})
