/** Checks weighted quorums against a brute-force enumeration of all sets of members. */
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { LIMITS } from "../base/limits.ts"
import { RankSet } from "../base/rankSet.ts"
import { ClusterClock } from "./clusterClock.ts"
import type { FaultModel } from "./FaultModel.ts"
import { majority } from "./Policy.ts"
import {
  checkIntersection,
  makeQuorumSystem,
  type QuorumRules,
  sumWeights,
  WEIGHT_MAX
} from "./QuorumSystem.ts"

const makeSystem = (weights: ReadonlyArray<number>, model: FaultModel, rules: QuorumRules = {}) => {
  const members = weights.map((_, i) => i + 1)
  return makeQuorumSystem(members, model, undefined, rules, undefined, (id) => weights[id - 1]!)
}
const listSubsets = (nodes: ReadonlyArray<number>) =>
  Array.from({ length: 1 << nodes.length }, (_, bits) => nodes.filter((_, i) => bits & (1 << i)))
const intersect = (a: ReadonlyArray<number>, b: ReadonlyArray<number>) =>
  a.filter((it) => b.includes(it))

const anyWeights = fc
  .tuple(fc.array(fc.integer({ min: 1, max: 5 }), { minLength: 1, maxLength: 5 }), fc.boolean())
  .map(([small, isHuge]) => small.map((it) => (isHuge ? WEIGHT_MAX + 1 - it : it)))
const anyModel = fc.constantFrom<FaultModel>("crash", "byzantine")

describe("a weighted quorum system", () => {
  it("has quorums that are available and intersect in a correct member", async () => {
    const property = fc.property(anyWeights, anyModel, (weights, model) => {
      const system = makeSystem(weights, model)
      const { members, isQuorum, oneCorrect, blocking, faults } = system
      const sets = listSubsets(members)
      const quorums = sets.filter((set) => isQuorum(set))
      expect(system.quorum.sizeMin).toBe(Math.min(...quorums.map(({ length }) => length)))
      for (const set of sets) {
        const rest = members.filter((node) => !set.includes(node))
        const mayBeFaulty = sumWeights(system, set) <= faults
        if (mayBeFaulty) expect(isQuorum(rest)).toBe(true)
        expect(isQuorum(set, blocking)).toBe(!isQuorum(rest))
        expect(isQuorum(set, oneCorrect)).toBe(model === "crash" ? set.length > 0 : !mayBeFaulty)
      }
      return quorums.every((a) => quorums.every((b) => isQuorum(intersect(a, b), oneCorrect)))
    })
    await fc.assert(property, { seed: 1 })
  })

  it("detects exactly the named quorums that may not intersect the standard quorum", async () => {
    const property = fc.property(anyWeights, anyModel, fc.nat(), (weights, model, pick) => {
      const of = weights.map((_, i) => i + 1)
      const system = makeSystem(weights, model, { some: { needed: 1 + (pick % of.length), of } })
      const { isQuorum, oneCorrect, named } = system
      const [standard, some] = ["default", "some"].map((name) =>
        listSubsets(of).filter((set) => isQuorum(set, named(name, system.quorum)))
      )
      const holds = standard!.every((a) =>
        some!.every((b) => isQuorum(intersect(a, b), oneCorrect))
      )
      return holds === (checkIntersection(system, ["default", "some"]) === undefined)
    })
    await fc.assert(property, { seed: 1, numRuns: 200 })
  })

  it("accepts two standard quorums of the largest group without a search", () => {
    const weights = Array.from({ length: LIMITS.membersMax }, (_, i) => WEIGHT_MAX - i * i)
    expect(checkIntersection(makeSystem(weights, "byzantine"), ["a", "b"])).toBeUndefined()
  })

  it("ignores duplicates and non-members", () => {
    const system = makeSystem([3, 2, 2], "crash")
    expect([system.totalWeight, system.weightOf(1), system.weightOf(9)]).toEqual([7, 3, 0])
    expect([system.isQuorum([1, 1, 9]), system.isQuorum([2, 3])]).toEqual([false, true])
  })

  it("makes Quorum.majority wait for more than half of the called nodes' weight", () => {
    const collector = majority().start(makeSystem([1, 1, 3, 9], "crash"), RankSet.of(4, [0, 1, 2]))
    const isDone = [1, 2, 3].map((node) => collector.add(node, "") !== undefined)
    expect(isDone).toEqual([false, false, true])
  })

  it("keeps a majority of light nodes from advancing cluster time", () => {
    const clock = new ClusterClock(makeSystem([1, 1, 1, 3, 4], "byzantine"), { nowMs: () => 0 })
    for (const [rank, nowMs] of [999, 999, 999, 5, 7].entries()) clock.record(rank, nowMs)
    expect(clock.nowMs()).toBe(7)
  })
})
