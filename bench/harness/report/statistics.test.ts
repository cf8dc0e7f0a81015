import { expect, it } from "vitest"
import { computeInterval } from "./statistics.ts"

// The confidence levels are sums of the binomial distribution with p = 1/2.
it.each([
  [1, { median: 1, low: 1, high: 1, confidence: 0 }],
  [3, { median: 2, low: 1, high: 3, confidence: 1 - 2 / 8 }],
  [6, { median: 3.5, low: 1, high: 6, confidence: 1 - 2 / 64 }],
  [10, { median: 5.5, low: 2, high: 9, confidence: 1 - 22 / 1024 }]
])("computes the interval of the median of %i values", (length, interval) => {
  expect(computeInterval(Array.from({ length }, (_, i) => length - i))).toEqual(interval)
})
