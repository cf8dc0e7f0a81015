import { expect, it } from "vitest"
import { bracha, makeRequest } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

it("a node reports no progress to a restarted peer until that peer has rewound", () => {
  const nodes = new SteppedGroup(bracha, 3, "crash")
  for (const id of nodes.ids) nodes.call(id, makeRequest("rb", "broadcast", { text: "a" }))
  nodes.settle()
  nodes.cut(1, 2)
  nodes.cut(2, 3)
  // Node 2 may have lost its last messages, so node 1 must not acknowledge their numbers yet.
  nodes.boot(2)
  nodes.link(1, 2)
  nodes.outputs.length = 0
  const hasReported = (): boolean =>
    nodes.outputs.some(
      ({ from, output }) =>
        from === 1 &&
        output.kind === "send" &&
        output.to === 2 &&
        output.message.kind === "progress"
    )
  nodes.settle((from, _, { kind }) => from !== 2 || kind !== "rewind")
  expect(hasReported()).toBe(false)
  nodes.settle()
  expect(hasReported()).toBe(true)
})
