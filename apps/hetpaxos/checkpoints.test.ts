import { expect, it } from "vitest"
import { RankSet } from "../../src/base/rankSet.ts"
import { makeQuorumSystem, type QuorumSystem } from "../../src/quorum/QuorumSystem.ts"
import { getRules } from "../../src/server/engine/handlers/rules.ts"
import type { AnyHandler } from "../../src/server/engine/types/protocol.ts"
import { GRAPHS } from "../../test/support/hetpaxos/graphs.ts"
import { checkpoint } from "./checkpoints.ts"

const system = makeQuorumSystem([1, 2, 3, 4, 5], "byzantine", 1, {}, GRAPHS.sharedCore).merged()!

/** Runs the checkpoint handler at a node that has applied 16 slots, given these members' votes. */
const runWithVotes = (...from: ReadonlyArray<number>): unknown => {
  const set = RankSet.of(system.size, from.map(system.rank))
  const context = {
    votes: { all: [], author: 1, agreed: (needed: QuorumSystem["quorum"]) => needed.has(set) },
    round: 16,
    state: { progress: [16] },
    system,
    lanes: { slots: { lowWatermark: 1, last: 32, applied: 16 } },
    persist: { stable: () => "stable" },
    setLowWatermark: (_: string, slot: number) => slot
  }
  const [rule] = getRules(checkpoint as AnyHandler)
  return rule!.run(context)
}

it("a checkpoint becomes stable only once a learner's quorum has voted for it", () => {
  expect([runWithVotes(1, 2), runWithVotes(1, 2, 5), runWithVotes(1, 4, 5)]).toEqual([[], [], []])
  expect([runWithVotes(1, 2, 3), runWithVotes(3, 4, 5)]).toEqual([
    ["stable", 17],
    ["stable", 17]
  ])
})
