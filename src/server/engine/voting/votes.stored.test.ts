import { expect, it } from "vitest"
import { makeProtocol, makeRequest } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

it("a vote with proofs stays encoded until it is read, in a lane with a manual watermark", () => {
  const spec = makeProtocol(
    "v",
    {
      go: ["multiparty", ({ message, forward }) => forward.propose(message)],
      propose: ["phase", { lane: "slots", index: () => 1, each: () => [] }]
    },
    { state: () => ({}), lanes: { slots: { window: 4, manualWatermark: true } } }
  )
  const methods = spec.methods.map((method) => ({ ...method, proofs: () => [] }))
  const nodes = new SteppedGroup({ ...spec, methods }, 4, "byzantine")
  nodes.call(1, makeRequest("v", "go", { text: "batch" }))
  nodes.settle()
  for (const id of [1, 2]) {
    const instance = nodes.engines.get(id)!.state.lanes.get("slots")!.open.get(1)!
    const vote = instance.votes[0]!.tally.getVote(0)!
    expect(vote.decoded).toBeUndefined()
    const { message } = vote
    expect(message).toEqual({ text: "batch" })
    expect(vote.message).toBe(message)
  }
})
