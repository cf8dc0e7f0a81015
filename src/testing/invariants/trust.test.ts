import { describe, expect, it } from "vitest"
import type { Learners } from "../../../src/quorum/learners.ts"
import { makeSystem } from "../../../src/quorum/QuorumSystem.ts"
import { trustIn, type Waiting } from "../../../src/testing/invariants/trust.ts"
import { RED } from "../../../test/support/learners.ts"

const SEPARATE = RED.learners!
const MERGED = { ...SEPARATE, agree: SEPARATE.agree.slice(-1) }

/** Shows the nodes of each class, and "!" if all of its calls must be answered. */
const classesOf = (learners: Learners, faulty: ReadonlyArray<number>, waiting: Waiting = {}) => {
  const system = makeSystem(RED.members, "byzantine", 0, {}, learners)
  const { classes, classOf } = trustIn(system, new Set(faulty), waiting)
  return classes.map(({ learners, isServed }, at) => {
    const nodes = system.members.filter((node) => classOf(node) === at)
    return `${learners.join(" ")}: ${nodes.join(" ")}${isServed ? "!" : ""}`
  })
}

describe("trustIn", () => {
  it("requires progress from learners with different quorums, unless calls may wait", () => {
    expect(classesOf(SEPARATE, [])).toEqual(["red blue: 1 2 3 4 5!"])
    expect(classesOf(SEPARATE, [1, 5])).toEqual(["red blue: 2 3 4!"])
    expect(classesOf(SEPARATE, [], { mayWait: true })).toEqual(["red blue: 1 2 3 4 5"])
  })

  it("separates the learners if a shared node is faulty", () => {
    expect(classesOf(SEPARATE, [2])).toEqual(["red: 1 3 4!", "blue: 5"])
    // Node 5 would install checkpoints of nodes 3 and 4, which keep the log of red.
    expect(classesOf(SEPARATE, [2], { hasLog: true })).toEqual(["red: 1 3 4!", "blue: "])
    expect(classesOf(SEPARATE, [2, 3])).toEqual([])
  })

  it("compares all correct nodes of a merged group while any learner's assumptions hold", () => {
    const agree = [
      { learners: ["red"], while: { needed: 4, of: [1, 2, 3, 4] } },
      { learners: ["blue"], while: { needed: 4, of: [2, 3, 4, 5] } }
    ]
    expect(classesOf({ ...SEPARATE, agree }, [1])).toEqual(["blue: 2 3 4 5!"])
    expect(classesOf(MERGED, [1, 5])).toEqual(["red blue: 2 3 4!"])
    expect(classesOf(MERGED, [2])).toEqual([])
  })
})
