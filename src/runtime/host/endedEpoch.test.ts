import { expect, it } from "vitest"
import type { Channel } from "../../link/channel.ts"
import { makeEndedEpochPort } from "./endedEpoch.ts"

it("only a former member's key can report that an excluded member has returned", () => {
  const returned: Array<number> = []
  const port = makeEndedEpochPort({
    group: "g",
    self: 1,
    digest: new Uint8Array(32),
    next: () => undefined,
    recoveryIndex: 5,
    wasMember: ([id]) => id === 2,
    onMemberReturn: (member) => returned.push(member)
  })
  for (const node of [2, 3]) {
    const channel = { session: { auth: { peerKey: Uint8Array.of(node) } } } as unknown as Channel
    expect(port.check({ ...port.hello(undefined), node }, channel)?.code).toBe("epoch_gone")
  }
  expect(returned).toEqual([2])
})
