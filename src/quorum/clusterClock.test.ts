import { describe, expect, it } from "vitest"
import { RED } from "../../test/support/hetpaxos/learners.ts"
import { ClusterClock } from "./clusterClock.ts"
import type { FaultModel } from "./FaultModel.ts"
import { makeQuorumSystem, type QuorumSystem } from "./QuorumSystem.ts"

const YEAR_MS = 365 * 86_400_000

const computeTime = (model: FaultModel, size: number, reportedMs: ReadonlyArray<number>) => {
  const members = Array.from({ length: size }, (_, i) => i + 1)
  return makeClusterClock(makeQuorumSystem(members, model), reportedMs)
}
const makeClusterClock = (system: QuorumSystem, reportedMs: ReadonlyArray<number>) => {
  const time = new ClusterClock(system, { nowMs: () => 1_000 })
  for (const [rank, nowMs] of reportedMs.entries()) time.record(rank, nowMs)
  return time
}

describe("ClusterClock", () => {
  it("uses the local clock until a quorum has reported its time", () => {
    expect(computeTime("crash", 3, [7_000]).nowMs()).toBe(1_000)
    expect(computeTime("byzantine", 4, [7_000, 7_000]).nowMs()).toBe(1_000)
  })

  it("uses the latest reported time in crash mode", () => {
    expect(computeTime("crash", 3, [1_000, 301_000]).nowMs()).toBe(301_000)
  })

  it("ignores the times of f Byzantine members", () => {
    for (const lie of [0, YEAR_MS])
      expect(computeTime("byzantine", 4, [5_000, 5_000, lie]).nowMs()).toBe(5_000)
    const two = [5_000, YEAR_MS, 5_000, 2 * YEAR_MS, 5_000]
    expect(computeTime("byzantine", 7, two).nowMs()).toBe(5_000)
  })

  it("ignores a time reported only by nodes that the learner allows to be faulty", () => {
    expect(makeClusterClock(RED, [YEAR_MS, 5_000, 5_000, 5_000, YEAR_MS]).nowMs()).toBe(5_000)
    expect(makeClusterClock(RED, [7_000, 7_000, 5_000, 5_000, 0]).nowMs()).toBe(7_000)
    const late = makeClusterClock(RED, [7_000, 7_000])
    expect([late.countMissing(), late.nowMs()]).toEqual([1, 1_000])
    late.record(4, 7_000)
    expect([late.countMissing(), late.nowMs()]).toEqual([1, 1_000])
    late.record(3, 7_000)
    expect([late.countMissing(), late.nowMs()]).toEqual([0, 7_000])
  })

  it("never moves backward after makeMonotonic", () => {
    const time = computeTime("crash", 3, [1_000, 9_000])
    time.isMonotonic = true
    time.record(1, 2_000)
    expect(time.nowMs()).toBe(9_000)
    time.record(1, 10_000)
    expect(time.nowMs()).toBe(10_000)
  })

  it("does not base the start time on a wrong local clock", () => {
    expect(computeTime("crash", 3, [YEAR_MS, 5_000]).getStartMs(0)).toBe(5_000)
    expect(computeTime("byzantine", 4, [YEAR_MS, 5_000, 2 * YEAR_MS]).getStartMs(0)).toBe(5_000)
    expect(computeTime("crash", 1, [YEAR_MS]).getStartMs(0)).toBe(1_000)
  })
})
