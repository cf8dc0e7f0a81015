import { describe, expect, it } from "vitest"
import { makeProtocol, makeRequest } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

const reportsAbout = (peer: number) => {
  const protocol = makeProtocol("p", {
    ask: ["multiparty", ({ report }) => report("slot blocked", "no quorum", { peer })]
  })
  const nodes = new SteppedGroup(protocol, 1, "crash")
  nodes.call(1, makeRequest("p", "ask", {}))
  return nodes.outputs.flatMap(({ output }) => (output.kind === "report" ? [output] : []))
}

describe("the report directive", () => {
  it("emits the event with its peer", () => {
    const about = { event: "slot blocked", peer: 1 }
    expect(reportsAbout(1)).toEqual([{ kind: "report", type: "event", detail: "no quorum", about }])
  })

  it("rejects a peer that is not a member, because the peer becomes a metric label", () => {
    const detail = expect.stringContaining("node 9, which is not a member")
    expect(reportsAbout(9)).toMatchObject([{ type: "handler_threw", detail }])
  })
})
