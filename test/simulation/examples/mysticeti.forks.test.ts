import { expect, it } from "vitest"
import { counter } from "../../../examples/mysticeti/counter.ts"
import type { Dag } from "../../../examples/mysticeti/dag.ts"
import { BlockSchema } from "../../../examples/mysticeti/gen/mysticeti/v1/mysticeti_quorate.ts"
import { mysticeti } from "../../../examples/mysticeti/mysticeti.ts"
import { getCodec } from "../../../src/runtime/protocol/codec.ts"
import { getMethodId } from "../../../src/wire/messages/message.ts"
import { digestMessage } from "../../../src/wire/messages/signedMessage.ts"
import { receive } from "../../support/stepped/engineHelpers.ts"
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
    ...{ index: round, author, method: getMethodId("mysticeti.v1.Mysticeti/Propose") },
    signature: new Uint8Array(64).fill(author),
    body: getCodec(BlockSchema).encode({ round, timeMs, parents })
  }
}
const refer = (block: Block): [number, Uint8Array] => [block.index, digestMessage(block)]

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
  const engine = nodes.engines.get(1)!
  const [protocol] = engine.state.handlers.protocols.values()
  const blocks = [...(protocol!.state as { dag: Dag }).dag.get(1)!.values()]
  expect(blocks.filter(({ author }) => author === 4)).toHaveLength(1)
  expect(engine.size()["waits"]).toBeLessThan(10)
})
