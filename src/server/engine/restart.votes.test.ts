import { expect, it } from "vitest"
import { makeProtocol } from "../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../test/support/stepped/steppedGroup.ts"

const protocol = makeProtocol("p", {
  send: ["multiparty", ({ message, forward }) => forward.vote({}, { to: message.to })],
  vote: ["phase", { agreeOn: () => 0, agreed: ({ reply }) => reply({}) }]
})

it.each([
  { to: [1, 3], answers: ["1: {}"] },
  { to: [3], answers: [] }
])("a restarted node counts its own vote only if it was a recipient ($to)", ({ to, answers }) => {
  const nodes = new SteppedGroup(protocol, 3, "crash")
  nodes.call(1, "send", { to })
  nodes.restart(1)
  nodes.reconnect(1)
  nodes.call(1, "send", { to })
  nodes.call(2, "send", { to: [1] })
  nodes.settle()
  expect(nodes.answers()).toEqual(answers)
})
