import { describe, expect, it } from "vitest"
import type { Learners } from "../../../src/quorum/learners.ts"
import { makeQuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import { computeTrust, type LivenessOptions } from "../../../src/testing/invariants/trust.ts"
import { RED } from "../../../test/support/hetpaxos/learners.ts"

const SEPARATE = RED.learners!
const MERGED = { ...SEPARATE, agree: SEPARATE.agree.slice(-1) }

/** Formats the nodes of each trust class, with "!" if the class must make progress. */
const getClasses = (
  learners: Learners,
  faulty: ReadonlyArray<number>,
  waiting: LivenessOptions = {}
) => {
  const system = makeQuorumSystem(RED.members, "byzantine", 0, {}, learners)
  const { classes, getClass } = computeTrust(system, new Set(faulty), waiting)
  return classes.map(({ learners, mustProgress }, at) => {
    const nodes = system.members.filter((node) => getClass(node) === at)
    return `${learners.join(" ")}: ${nodes.join(" ")}${mustProgress ? "!" : ""}`
  })
}

describe("computeTrust", () => {
  it("requires progress from learners with different quorums, unless calls may wait", () => {
    expect(getClasses(SEPARATE, [])).toEqual(["red blue: 1 2 3 4 5!"])
    expect(getClasses(SEPARATE, [1, 5])).toEqual(["red blue: 2 3 4!"])
    expect(getClasses(SEPARATE, [], { allowBlocking: true })).toEqual(["red blue: 1 2 3 4 5"])
  })

  it("separates the learners if a shared node is faulty", () => {
    expect(getClasses(SEPARATE, [2])).toEqual(["red: 1 3 4!", "blue: 5"])
    // Node 5 would install checkpoints from nodes 3 and 4, which follow the red learner's log.
    expect(getClasses(SEPARATE, [2], { hasLog: true })).toEqual(["red: 1 3 4!", "blue: "])
    expect(getClasses(SEPARATE, [2, 3])).toEqual([])
  })

  it("compares all correct nodes of a merged group while any learner's assumptions hold", () => {
    const agree = [
      { learners: ["red"], while: { needed: 4, of: [1, 2, 3, 4] } },
      { learners: ["blue"], while: { needed: 4, of: [2, 3, 4, 5] } }
    ]
    expect(getClasses({ ...SEPARATE, agree }, [1])).toEqual(["blue: 2 3 4 5!"])
    expect(getClasses(MERGED, [1, 5])).toEqual(["red blue: 2 3 4!"])
    expect(getClasses(MERGED, [2])).toEqual([])
  })
})
