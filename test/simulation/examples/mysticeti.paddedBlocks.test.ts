import { expect, it } from "vitest"
import { counter, toAddition } from "../../../examples/mysticeti/counter.ts"
import { mysticeti } from "../../../examples/mysticeti/mysticeti.ts"
import { makeRequest } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

const signature = new Uint8Array(64)
const proof = { clientKey: new Uint8Array(32), nonce: new Uint8Array(16), signature }
/** An unknown field of 10,000 bytes. */
const PADDING = Buffer.concat([Uint8Array.of(0x7a, 0x90, 0x4e), Buffer.alloc(10_000)])

it("Mysticeti drops a member's padded blocks, but fetches those that others reference", () => {
  const { spec } = mysticeti(counter)
  const group = new SteppedGroup(spec, 4, "byzantine", { peerLaneBytesMax: 160_000 })
  const getCodec = (name: string) => spec.methods.find((method) => method.name === name)!.input
  // Node 4 follows the protocol toward node 1 only, and fills its budget at the others.
  for (const to of [2, 3]) {
    group.queues.delete(`4>${to}`)
    for (let round = 500; round > 400; round--) {
      const block = getCodec("propose").encode({ round, parents: [], requests: [], timeMs: 0 })
      const at = { lane: "dag", index: round, signature }
      group.send(4, to, "propose", Buffer.concat([block, PADDING]), at)
    }
  }
  expect(group.counts(2)["over_budget"]).toBe(84)
  const body = getCodec("submit").encode(toAddition(1))
  const request = makeRequest(spec.name, "Submit", {}, { index: 1, body, proof })
  for (const id of group.ids) group.call(id, request)
  // A full budget would grow only after a second.
  group.later(900)
  expect(group.clientReplies.map(({ from }) => from)).toEqual(expect.arrayContaining([1, 2, 3]))
})
