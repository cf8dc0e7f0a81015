/** A client that reuses a call ID for a different kind of call harms only itself. */
import { expect, it } from "vitest"
import {
  bracha,
  jsonCodec,
  makeProtocol,
  makeRequest
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

const methods = Object.fromEntries(
  bracha.methods.map(({ name, call, handler }) => [name, [call, handler]] as const)
)
const spec = makeProtocol("rb", { ...methods, info: ["rpc", ({ reply }) => reply({ up: true })] })

it("P6: a node delivers a multiparty call whose ID the client also used for an RPC", () => {
  const nodes = new SteppedGroup(spec, 4, "byzantine")
  nodes.settle()
  nodes.call(1, makeRequest("rb", "info", {}))
  for (const id of [2, 3, 4]) nodes.call(id, makeRequest("rb", "broadcast", { text: "a" }))
  // Node 1 must not report any message as finished before it has delivered.
  nodes.settle((_from, to) => to === 1)
  const progress = nodes.queues
    .get("1>2")!
    .filter(({ kind }) => kind === "progress")
    .at(-1)
  expect(progress).toMatchObject({ received: 1, finished: 0 })
  nodes.settle()
  expect(nodes.logged(1)).toEqual(["phase", "voted", "final"])
  nodes.replies.length = 0
  nodes.call(1, makeRequest("rb", "broadcast", { text: "a" }))
  nodes.call(1, makeRequest("rb", "info", {}))
  expect(nodes.replies.map(({ reply }) => jsonCodec.decode(reply.body))).toEqual([
    { text: "a" },
    { up: true }
  ])
})
