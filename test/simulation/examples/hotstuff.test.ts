/** Tests how a HotStuff node copes with a Byzantine leader. */
import { create, toBinary } from "@bufbuild/protobuf"
import { expect, it } from "vitest"
import { CommandSchema } from "../../../examples/hotstuff/gen/hotstuff/v1/hotstuff_pb.ts"
import { HotStuffNode } from "../../../examples/hotstuff/hotstuff.ts"
import { makeRequest } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

it("a HotStuff node does not vote for a block with more commands than the batch limit", () => {
  const listSent = (count: number) => {
    const group = new SteppedGroup(HotStuffNode.spec, 4, "byzantine")
    const requests = Array.from({ length: count }, () => ({}))
    group.send(1, 2, "propose", { height: 1, requests }, { lane: "blocks" })
    return group.sent(2).map(({ phase }) => phase)
  }
  expect([listSent(1), listSent(4_097)]).toEqual([["vote"], []])
})

it("a HotStuff node that a leader has excluded fetches a checkpoint despite its backoff", () => {
  const group = new SteppedGroup(HotStuffNode.spec, 4, "byzantine")
  const checkpoint = { index: 64, digest: new Uint8Array(32), length: 1 }
  // Node 4 sees no QC of view 6, so its view timeout stays at 64 s.
  for (const from of [1, 2])
    group.send(from, 4, "newView", { view: 6 }, { lane: "views", round: 6 })
  const signed = { lane: "checkpoints", round: 64, signature: new Uint8Array(64) }
  for (const from of [1, 2, 3]) group.send(from, 4, "checkpoint", checkpoint, signed)
  group.later(1000, () => false)
  expect(group.state(4)).toMatchObject({ view: 6 })
  expect(group.engines.get(4)!.status.awaitsTransfer).toBe(true)
})

it("a HotStuff node rejects a command that is too large to propose or relay", () => {
  const group = new SteppedGroup(HotStuffNode.spec, 4, "byzantine")
  const signed = new Uint8Array(64)
  const proof = { clientKey: signed, nonce: signed, signature: signed }
  const body = toBinary(CommandSchema, create(CommandSchema, { payload: new Uint8Array(600_000) }))
  group.call(2, makeRequest("hotstuff.v1.HotStuff", "Submit", {}, { body, proof }))
  expect(group.clientReplies).toMatchObject([{ detail: expect.stringMatching(/too large/) }])
})
