/** The example's simulations restart crashed nodes, so this test stops two nodes permanently. */
import { expect, it } from "vitest"
import { BenOrNode } from "../../examples/ben-or/benOr.ts"
import { encodeCalls } from "../../src/testing/internal.ts"
import { getMethodId } from "../../src/wire/messages/message.ts"
import { makeRequest } from "../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../support/stepped/steppedGroup.ts"

const { spec } = BenOrNode
const agree = spec.methods.find(({ name }) => name === "agree")!

it.each([
  [[1, 2, 3], [true]],
  [[4, 5], [false]],
  [[1], [true, false]]
])("Ben-Or decides with two of five nodes stopped if nodes %j start with yes", (yes, valid) => {
  const nodes = new SteppedGroup(spec, 5, "crash")
  const running = [1, 2, 3]
  for (const id of running) for (const stopped of [4, 5]) nodes.cut(id, stopped)
  const { body } = encodeCalls(spec, { agree: [{ yes }] })[0]!
  const request = makeRequest(spec.name, "agree", {}, { method: getMethodId(agree.fullName), body })
  for (const id of running) nodes.call(id, request)
  nodes.settle()
  const decisions = nodes.replies.map(({ reply }) => reply.code ?? agree.output.decode(reply.body))
  expect(valid.map((value) => running.map(() => value))).toContainEqual(
    decisions.map((decision) => (decision as { yes?: boolean }).yes)
  )
})
