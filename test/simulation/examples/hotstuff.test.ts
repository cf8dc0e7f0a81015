/** Tests the checks that HotStuff applies to the blocks of a Byzantine leader. */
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
