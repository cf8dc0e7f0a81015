import { expect, it } from "vitest"
import { GRAPHS } from "../../../../test/support/hetpaxos/graphs.ts"
import { makeLedger } from "../../../../test/support/protocols/ledger.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { addCheckpointPhases } from "../../../protocol/checkpointPhases.ts"
import { makeQuorumSystem } from "../../../quorum/QuorumSystem.ts"

const spec = addCheckpointPhases(makeLedger(() => [], {}, { onCheckpoint: () => [] }))
/** One learner needs three of nodes 1 to 4, and the other three of nodes 2 to 5. */
const system = makeQuorumSystem([1, 2, 3, 4, 5, 6], "byzantine", 1, {}, GRAPHS.sharedCore).merged()!

class Group extends SteppedGroup {
  protected override readonly system = system
}

const isStableWith = (voters: ReadonlyArray<number>): boolean => {
  const group = new Group(spec, 6, "byzantine", {}, { start: false })
  for (const id of group.ids) group.boot(id)
  group.reconnect(6)
  const checkpoint = { index: 4, digest: new Uint8Array(32), length: 1 }
  const at = { lane: "checkpoints", round: 4, signature: new Uint8Array(64) }
  for (const from of voters) group.send(from, 6, "checkpoint", checkpoint, at)
  return group.sent(6).some(({ phase }) => phase === "stable")
}

it.each([
  [[1, 2], false],
  [[1, 2, 5], false],
  [[1, 4, 5], false],
  [[1, 2, 3], true],
  [[3, 4, 5], true]
])("a checkpoint is stable only if its voters %j are a learner's quorum", (voters, isStable) => {
  expect(isStableWith(voters)).toBe(isStable)
})
