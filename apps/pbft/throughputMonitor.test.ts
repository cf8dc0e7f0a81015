import { expect, it } from "vitest"
import {
  INITIAL_THROUGHPUT,
  lowerExpectation,
  sampleThroughput,
  type Throughput
} from "./throughputMonitor.ts"

/** The pace after two seconds in which so many calls ended, and so many were open at each tick. */
const after = (
  pace: Throughput,
  ...times: ReadonlyArray<readonly [done: number, open: number]>
): Throughput =>
  times.reduce((last, [done, open]) => {
    const ended = last.completed + done
    return Array.from({ length: 9 }).reduce<Throughput>(
      (it) => sampleThroughput(it, ended, open),
      last
    )
  }, pace)

const fast = after(INITIAL_THROUGHPUT, [40, 8], [100, 8], [60, 8])

it("a primary is too slow if it is far below what the group did under the same load", () => {
  expect(after(fast, [30, 8]).slow).toBe(false)
  expect(after(fast, [20, 8]).slow).toBe(true)
})

it("fewer clients are no fault of the primary, nor are none", () => {
  expect(after(fast, [1, 2]).slow).toBe(false)
  expect(after(fast, [0, 0], [0, 0]).slow).toBe(false)
})

it("the next primary is held to less", () => {
  expect(after(lowerExpectation(after(fast, [20, 8])), [20, 8]).slow).toBe(false)
})
