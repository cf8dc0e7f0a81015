import { expect, it } from "vitest"
import {
  INITIAL_THROUGHPUT,
  lowerExpectation,
  sampleThroughput,
  type Throughput
} from "./throughputMonitor.ts"

/** A period of constant load: `open` operations are pending, and `ending` finish in each tick. */
type Period = readonly [
  ticks: number,
  open: number,
  ending: number,
  bytesEach?: number,
  perBundle?: number
]

const CONDITIONS = { tickMs: 250, hasPendingCalls: false, isComparable: true, isArriving: false }

/** Returns the monitor's state after each tick. */
const sample = (initial: Throughput, ...periods: ReadonlyArray<Period>) => {
  const states = [initial]
  const totals = { ...initial.completed }
  for (const [ticks, open, ending, bytesEach = 100, perBundle = 1] of periods)
    for (let tick = 0; tick < ticks; tick++) {
      totals.executedOperations += ending
      totals.endedCount += ending / perBundle
      totals.endedBytes += ending * bytesEach
      totals.committedBytes += ending * bytesEach
      totals.endedMs += (CONDITIONS.tickMs * open) / perBundle
      states.push(sampleThroughput(states.at(-1)!, { ...totals }, CONDITIONS))
    }
  return states.slice(1)
}
const findsSlow = (initial: Throughput, ...periods: ReadonlyArray<Period>) =>
  sample(initial, ...periods).some(({ slow }) => slow)

const fast = sample(INITIAL_THROUGHPUT, [9, 8, 40], [9, 8, 100], [9, 8, 60]).at(-1)!

it("the monitor flags a primary below a quarter of peak throughput under the same load", () => {
  expect(findsSlow(fast, [40, 8, 25])).toBe(false)
  expect(findsSlow(fast, [40, 8, 24])).toBe(true)
})

it.each([3, 9, 13, 17, 22])("the monitor flags a steep drop after %i ticks", (ticks) => {
  expect(findsSlow(INITIAL_THROUGHPUT, [ticks, 64, 200], [40, 64, 100])).toBe(false)
  expect(findsSlow(INITIAL_THROUGHPUT, [ticks, 64, 200], [40, 64, 10])).toBe(true)
})

it("the monitor does not flag a primary when the load drops or stops", () => {
  expect(findsSlow(fast, [40, 2, 1])).toBe(false)
  expect(findsSlow(fast, [40, 0, 0])).toBe(false)
})

it("the monitor does not flag a primary if calls are open only briefly, at each tick", () => {
  expect(findsSlow(INITIAL_THROUGHPUT, [9, 1, 100], [40, 0.05, 2])).toBe(false)
})

it("the monitor does not measure bursts, whose latency varies too much", () => {
  const bursts = new Array<ReadonlyArray<Period>>(20).fill([
    [1, 80, 100],
    [8, 0, 0]
  ])
  expect(findsSlow(fast, ...bursts.flat())).toBe(false)
})

it("the monitor does not flag a primary that serves fewer but larger calls", () => {
  expect(findsSlow(fast, [40, 8, 1, 2_500])).toBe(false)
})

it("the monitor counts operations, however they are bundled", () => {
  expect(findsSlow(fast, [40, 8, 24, 100, 8])).toBe(true)
  expect(findsSlow(INITIAL_THROUGHPUT, [9, 8, 104, 100, 8], [40, 8, 24, 100, 8])).toBe(true)
  expect(findsSlow(fast, [40, 512, 128, 10, 64])).toBe(false)
})

it.each(["endedBytes", "committedBytes"])("the monitor ignores inflated %s", (count) => {
  const calls = { executedOperations: 10, endedCount: 10, endedMs: 5_000 }
  const totals = { ...calls, endedBytes: 100, committedBytes: 100, [count]: 1_000 }
  const { peak } = sampleThroughput({ ...INITIAL_THROUGHPUT, ticks: 8 }, totals, CONDITIONS)
  expect(peak.bytes).toBe(100)
})

it("the monitor does not flag a primary that recovers once the calls are relayed to it", () => {
  const states = sample(fast, [9, 8, 1], [135, 8, 50])
  expect(states.some(({ slow }) => slow)).toBe(false)
  expect([states[8]!.probationTicks, states.at(-1)!.probationTicks]).toEqual([128, 0])
})

it("the monitor expects less throughput from the next primary", () => {
  expect(findsSlow(lowerExpectation(fast), [40, 8, 20])).toBe(false)
})
