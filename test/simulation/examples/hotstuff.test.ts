/** Tests how a HotStuff node copes with a Byzantine leader. */
import { expect, it } from "vitest"
import { HotStuffNode } from "../../../examples/hotstuff/hotstuff.ts"
import { LIMITS } from "../../../src/base/limits.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

it("a HotStuff node does not vote for a block with more commands than it can apply", () => {
  const listSent = (count: number) => {
    const group = new SteppedGroup(HotStuffNode.spec, 4, "byzantine")
    const requests = Array.from({ length: count }, () => ({}))
    group.send(1, 2, "propose", { height: 1, requests }, { lane: "blocks" })
    return group.sent(2).map(({ phase }) => phase)
  }
  expect([listSent(1), listSent(LIMITS.applyItemsMax + 1)]).toEqual([["vote"], []])
})

it("a HotStuff node that a leader has excluded fetches a checkpoint despite its backoff", () => {
  const group = new SteppedGroup(HotStuffNode.spec, 4, "byzantine")
  const checkpoint = { index: 64, digest: new Uint8Array(32), length: 1 }
  for (const from of [1, 2]) {
    // Node 4 sees no QC of view 6, so its view timeout stays at 64 s.
    group.send(from, 4, "newView", { view: 6 }, { lane: "views", round: 6 })
    group.send(from, 4, "checkpoint", checkpoint, { lane: "checkpoints", round: 64 })
  }
  group.later(1000, () => false)
  expect(group.state(4)).toMatchObject({ view: 6 })
  expect(group.engines.get(4)!.awaitsTransfer).toBe(true)
})
