/** The detection of memory growth in the soak scenario. */
import { describe, expect, it } from "vitest"
import { assessGrowth, drawSparkline, estimateRise } from "./memory.ts"

describe("memory growth analysis", () => {
  const values = (count: number, at: (i: number) => number) =>
    Array.from({ length: count }, (_, i) => at(i))
  const bounds = { share: 0.1, leastMiB: 4 }
  const MIB = 2 ** 20
  const noise = (i: number): number => ((i * 7919) % 13) - 6

  it("scales a sparkline from the lowest to the highest value", () => {
    expect(drawSparkline([1, 2, 3, 8])).toBe("▁▂▃█")
    expect(drawSparkline([5, 5])).toBe("▁▁")
  })

  it("estimates the rise from the median slope, which is robust to outliers", () => {
    expect(estimateRise(values(101, (i) => 3 * i + noise(i)))).toBeCloseTo(300, -1)
    expect(estimateRise(values(101, (i) => (i === 50 ? 1e9 : 40)))).toBe(0)
    expect(estimateRise([7])).toBe(0)
  })

  it("reports a series as flat if it rises only during warmup or within the bound", () => {
    const warmsUp = values(100, (i) => (Math.min(i, 9) * 10 + 100 + noise(i)) * MIB)
    expect(assessGrowth("a", warmsUp, bounds).flat).toBe(true)
    const creeps = values(100, (i) => (20 + i / 40 + noise(i) / 100) * MIB)
    expect(assessGrowth("a", creeps, bounds).flat).toBe(true)
  })

  it("reports sustained growth and its size", () => {
    const leaks = values(100, (i) => (100 + i / 4 + noise(i)) * MIB)
    const verdict = assessGrowth("a", leaks, bounds)
    expect(verdict.flat).toBe(false)
    expect(verdict.riseMiB).toBeCloseTo(22, 0)
  })
})
