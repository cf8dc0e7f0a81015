/** When a node finds its primary slow. */
import { expect, it } from "vitest"
import { INITIAL_THROUGHPUT, sampleThroughput } from "../../../apps/pbft/throughputMonitor.ts"

/** So many looks, with so many calls open at each, and so many that end before each. */
type Phase = readonly [looks: number, open: number, ending: number]

const findsSlow = (...phases: ReadonlyArray<Phase>): boolean => {
  let [pace, ended] = [INITIAL_THROUGHPUT, 0]
  for (const [looks, open, ending] of phases)
    for (let look = 0; look < looks; look++) {
      pace = sampleThroughput(pace, (ended += ending), open)
      if (pace.slow) return true
    }
  return false
}

it.each([3, 9, 13, 17, 22])("after %i looks with 64 clients", (looks) => {
  const busy: Phase = [looks, 64, 200]
  // One client stays, or all stay and get half as much, or a twentieth.
  expect(findsSlow(busy, [40, 1, 3])).toBe(false)
  expect(findsSlow(busy, [40, 64, 100])).toBe(false)
  expect(findsSlow(busy, [40, 64, 10])).toBe(true)
})
