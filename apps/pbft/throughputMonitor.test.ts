import { expect, it } from "vitest"
import { initialPace, type Pace, paceAfter, paceExpected } from "./throughputMonitor.ts"

/** The pace after two seconds in which so many calls ended, and so many were open at each look. */
const after = (pace: Pace, ...times: ReadonlyArray<readonly [done: number, open: number]>): Pace =>
  times.reduce((last, [done, open]) => {
    const ended = last.ended + done
    return Array.from({ length: 9 }).reduce<Pace>((it) => paceAfter(it, ended, open), last)
  }, pace)

const fast = after(initialPace, [40, 8], [100, 8], [60, 8])

it("a primary is too slow if it is far below what the group did under the same load", () => {
  expect(after(fast, [30, 8]).slow).toBe(false)
  expect(after(fast, [20, 8]).slow).toBe(true)
})

it("fewer clients are no fault of the primary, nor are none", () => {
  expect(after(fast, [1, 2]).slow).toBe(false)
  expect(after(fast, [0, 0], [0, 0]).slow).toBe(false)
})

it("the next primary is held to less", () => {
  expect(after(paceExpected(after(fast, [20, 8])), [20, 8]).slow).toBe(false)
})
