import { expect, it } from "vitest"
import { agree, GRAPHS, graph, threshold } from "../../../../test/support/hetpaxos/graphs.ts"
import { makeLedger } from "../../../../test/support/protocols/ledger.ts"
import { jsonCodec, makeProtocol } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { addCheckpointPhases } from "../../../protocol/checkpointPhases.ts"
import { makeQuorumSystem } from "../../../quorum/QuorumSystem.ts"
import { getMethodId } from "../../../wire/messages/message.ts"

const spec = addCheckpointPhases(makeLedger(() => [], {}, { onCheckpoint: () => [] }))
/** One learner needs three of nodes 1 to 4, and the other three of nodes 2 to 5. */
const system = makeQuorumSystem([1, 2, 3, 4, 5, 6], "byzantine", 1, {}, GRAPHS.sharedCore).merged()!
const checkpoint = { index: 4, digest: new Uint8Array(32), length: 1 }

class Group extends SteppedGroup {
  protected override readonly system = system
}

const isStableWith = (voters: ReadonlyArray<number>): boolean => {
  const group = new Group(spec, 6, "byzantine", {}, { start: false })
  for (const id of group.ids) group.boot(id)
  group.reconnect(6)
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

it.each([
  ["follows signers of which one serves its own learner", "34", true],
  ["ignores signers that serve only other learners", "45", false]
])("a node that has no merged view %s", (_, signers, follows) => {
  const learners = graph(
    { red: threshold(2, "123"), blue: threshold(2, signers) },
    agree("red", threshold(4, "1234")),
    agree("blue", threshold(2, signers))
  )
  class RedGroup extends SteppedGroup {
    protected override readonly system = makeQuorumSystem(
      [1, 2, 3, 4, 5],
      "byzantine",
      1,
      {},
      learners
    )
  }
  const group = new RedGroup(spec, 5, "byzantine", {}, { start: false })
  for (const id of group.ids) group.boot(id)
  group.reconnect(1)
  const body = spec.methods.find(({ name }) => name === "checkpoint")!.input.encode(checkpoint)
  const votes = {
    lane: new TextEncoder().encode("checkpoints"),
    index: 1,
    round: 4,
    method: getMethodId(`${spec.name}/Checkpoint`),
    body,
    votes: [...signers].map((id) => ({ author: Number(id), signature: new Uint8Array(64) }))
  }
  group.send(4, 1, "stable", { votes }, { lane: "checkpoints", round: 4 })
  expect(group.sent(1).some(({ phase }) => phase === "stable")).toBe(follows)
})

it("a diverged node stays halted, although another learner's certificate came first", () => {
  const deciding = makeProtocol(
    "p",
    {
      decide: [
        "multiparty",
        ({ message, apply, reply }) => [apply(message, { index: 1, checkpoint: true }), reply({})]
      ]
    },
    {
      lanes: { log: { window: 8 } },
      onCheckpoint: () => [],
      stateMachine: {
        command: jsonCodec,
        initial: () => ({ sum: 0 }),
        apply: (state, { amount }) => void (state.sum += amount)
      }
    }
  )
  const unmerged = makeQuorumSystem([1, 2, 3, 4, 5], "byzantine", 1, {}, GRAPHS.redAndBlue)
  class RedAndBlue extends SteppedGroup {
    protected override system = unmerged
    override replay(node: number) {
      this.system = unmerged.forLearner(node === 5 ? "blue" : "red")
      return super.replay(node)
    }
  }
  const group = new RedAndBlue(addCheckpointPhases(deciding), 5, "byzantine", {}, { start: false })
  for (const id of group.ids) group.boot(id)
  for (const id of group.ids) group.reconnect(id)
  for (const node of [3, 4, 5, 2, 1]) {
    group.call(node, "decide", { amount: node === 1 ? 2 : 1 })
    group.pass()
  }
  group.compact(1)
  group.restart(1)
  const halts = group.outputs.filter(({ output }) => output.kind === "halt")
  expect(halts.map(({ from }) => from)).toEqual([1, 1])
})
