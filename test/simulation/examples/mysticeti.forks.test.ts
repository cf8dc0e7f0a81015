import { OperationSchema } from "quorate/gen/quorate/v1/application_pb.js"
import { expect, it } from "vitest"
import { counter, toAddition } from "../../../examples/mysticeti/counter.ts"
import type { Dag } from "../../../examples/mysticeti/dag.ts"
import { BlockSchema } from "../../../examples/mysticeti/gen/mysticeti/v1/mysticeti_quorate.ts"
import { mysticeti } from "../../../examples/mysticeti/mysticeti.ts"
import { getCodec } from "../../../src/protocol/codec.ts"
import { getMethodId } from "../../../src/wire/messages/message.ts"
import { digestMessage } from "../../../src/wire/messages/signedMessage.ts"
import { receive } from "../../support/stepped/engineHelpers.ts"
import { makeRequest } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

let sequence = 0
type Block = ReturnType<typeof makeBlock>
const makeBlock = (
  author: number,
  round: number,
  timeMs: number,
  parent?: [number, Uint8Array]
) => {
  const parents = parent ? [{ round: parent[0], digest: parent[1] }] : []
  return {
    ...({ kind: "phase", sequence: ++sequence, lane: "dag", round: 0, ackedBelow: 0 } as const),
    index: round,
    author,
    method: getMethodId("mysticeti.v1.Mysticeti/Propose"),
    signature: new Uint8Array(64).fill(author),
    body: getCodec(BlockSchema).encode({ round, timeMs, parents })
  }
}
const refer = (block: Block): [number, Uint8Array] => [block.index, digestMessage(block)]
const PROOF = {
  clientKey: new Uint8Array(32),
  nonce: new Uint8Array(16),
  signature: new Uint8Array(64)
}

/** Returns how many versions of node 4's first block a node has stored. */
const countVersions = (nodes: SteppedGroup, id: number): number => {
  const [protocol] = nodes.engines.get(id)!.state.handlers.protocols.values()
  const blocks = [...(protocol!.state as { dag: Dag }).dag.get(1)!.values()]
  return blocks.filter(({ author }) => author === 4).length
}

it.each([
  ["the author itself", 4],
  ["an accomplice that never equivocates", 3]
])("P8: a node stores few versions of a block, however many %s references", (_, referrer) => {
  const nodes = new SteppedGroup(mysticeti(counter).spec, 7, "byzantine")
  for (let round = 2; round < 100; round++) {
    const fork = makeBlock(4, 1, round)
    receive(nodes, 1, referrer, makeBlock(referrer, round, 0, refer(fork)))
    receive(nodes, 1, 4, { ...fork, sequence: ++sequence })
  }
  nodes.settle()
  expect(countVersions(nodes, 1)).toBe(1)
  expect(nodes.sizes(1)["waits"]).toBeLessThan(10)
})

it("correct nodes accept the versions that they have claimed, and commit", () => {
  const nodes = new SteppedGroup(mysticeti(counter).spec, 4, "byzantine")
  const correct = [1, 2, 3]
  nodes.isolate(4)
  for (const id of correct) receive(nodes, id, 4, makeBlock(4, 1, id))
  const operation = toAddition(1)
  const body = getCodec(OperationSchema).encode(operation)
  const call = makeRequest("mysticeti.v1.Mysticeti", "Submit", {}, { body, proof: PROOF })
  for (const id of correct) nodes.call(id, call)
  nodes.later(5_000)
  expect(correct.map((id) => countVersions(nodes, id))).toEqual([3, 3, 3])
  const answered = nodes.replies.filter(({ reply }) => reply.code === undefined)
  expect(answered.map(({ from }) => from).sort()).toEqual(correct)
})
