/** A node must vote before it applies a slot, because its peers may need that vote for a quorum. */
import { expect, it } from "vitest"
import { NormalCase } from "../../../apps/pbft/normalCase.ts"
import { SimpleNode } from "../../../examples/counter/simple.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

it.each([
  { spec: NormalCase.spec, nodes: 4, faults: "byzantine", phase: "commit" },
  { spec: SimpleNode.spec, nodes: 5, faults: "crash", phase: "accepted" }
] as const)("a node sends $phase even if a quorum arrives before the proposal", (test) => {
  const { spec, nodes, faults, phase } = test
  const group = new SteppedGroup(spec, nodes, faults)
  for (const from of [1, 3, 4]) group.send(from, 2, phase, { slot: 1 }, { lane: "slots" })
  expect(group.sent(2)).toMatchObject([{ phase, index: 1 }])
})
