/** The work that a group does after a restart does not grow with the length of its logs. */
import { describe, expect, it } from "vitest"
import { RaftNode } from "../../../examples/raft/raft.ts"
import { Bracha } from "../../../test/support/protocols/services.ts"
import { SteppedGroup } from "../../../test/support/stepped/steppedGroup.ts"

const CALLS = 400

describe.each([
  [
    "client sessions",
    () => new SteppedGroup(Bracha.spec, 4, "byzantine"),
    "broadcast",
    { text: "a" }
  ],
  ["protocol lanes", () => new SteppedGroup(RaftNode.spec, 3, "crash"), "add", { amount: 1 }]
] as const)("a group whose votes belong to %s", (_, makeGroup, method, request) => {
  it("retransmits only its recent messages after all nodes restart", () => {
    const group = makeGroup()
    const call = (index: number): void => {
      group.callAll(method, request, { index, ackedBelow: index })
      group.later(50)
    }
    group.later(600)
    for (let index = 1; index <= CALLS; index++) call(index)

    for (const node of group.ids) group.restart(node)
    for (const node of group.ids) group.reconnect(node)
    let retransmitted = 0
    group.pass(({ from, to, phase }) => {
      if (from === 1 && to === 2 && phase !== undefined) retransmitted++
      return true
    })
    expect(retransmitted).toBeLessThan(100)

    group.later(2_000)
    group.forgetAnswers()
    call(CALLS + 1)
    expect(group.clientReplies.map(({ code }) => code)).toContain(undefined)
  })
})
