import { expect, it } from "vitest"
import type { Learners } from "../../../src/quorum/learners.ts"
import { makeSystem } from "../../../src/quorum/QuorumSystem.ts"
import { trustIn, type Waiting } from "../../../src/testing/checkers/trust.ts"
import { RED } from "../../support/learners.ts"

const { named, agree } = RED.learners!
const adopting = (...names: ReadonlyArray<string>): Learners["named"] => ({
  red: { ...named["red"]!, adopts: names.includes("red") ? ["blue"] : [] },
  blue: { ...named["blue"]!, adopts: names.includes("blue") ? ["red"] : [] }
})
const LOG: Waiting = { hasLog: true }

/** Shows the nodes of each class, and "!" if nobody in it may wait for ever. */
const classesOf = (
  faulty: ReadonlyArray<number>,
  { learners = {}, waiting = {} }: { learners?: Partial<Learners>; waiting?: Waiting } = {}
) => {
  const all = { named: adopting(), agree, follows: ["red", "blue"], ...learners }
  const system = makeSystem(RED.members, "byzantine", 0, {}, all)
  const { classes, classOf } = trustIn(system, new Set(faulty), waiting)
  return classes.map(({ learners, isServed }, at) => {
    const nodes = system.members.filter((node) => classOf(node) === at)
    return `${learners.join(" ")}: ${nodes.join(" ")}${isServed ? "!" : ""}`
  })
}

it("requires progress of learners with different quorums, unless the run sets mayWait", () => {
  expect(classesOf([], { waiting: LOG })).toEqual(["red blue: 1 2 3 4 5!"])
  expect(classesOf([1, 5])).toEqual(["red blue: 2 3 4!"])
  expect(classesOf([], { waiting: { mayWait: true } })).toEqual(["red blue: 1 2 3 4 5"])
})

it("a faulty node in the middle separates the learners", () => {
  expect(classesOf([2])).toEqual(["red: 1 3 4!", "blue: 5"])
  expect(classesOf([2, 3])).toEqual([])
  // The log waits for blue, too.
  expect(classesOf([2], { waiting: LOG })).toEqual(["red: 1 3 4", "blue: 5"])
})

it("a log that follows blue only has no decisions of red", () => {
  const run = { learners: { follows: ["blue"] }, waiting: LOG }
  expect(classesOf([1], run)).toEqual(["red blue: 2 3 4 5!"])
  expect(classesOf([2], run)).toEqual(["blue: 5"])
})
