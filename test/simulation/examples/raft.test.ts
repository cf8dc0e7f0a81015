import { expect, it } from "vitest"
import { RaftNode } from "../../../examples/raft/raft.ts"
import { encodeCalls, simulate } from "../../../src/testing/internal.ts"
import { RUNS } from "../../sim/protocols.ts"
import { mutateHandlers } from "../../support/protocols/mutateHandlers.ts"

it("Raft commits an entry while the previous ones wait for the disk", () => {
  let unappliedMax = 0
  const spec = mutateHandlers(RaftNode.spec, ["committed"], (context, run) => {
    const directives = run(context)
    if (directives !== context.wait)
      unappliedMax = Math.max(unappliedMax, context.index - context.lanes.log.applied)
    return directives
  })
  const { model, nodes, guarantees, calls } = RUNS["raft"]!
  const load = { choices: encodeCalls(spec, calls), clients: 8, callsPerClient: 4 }
  const quiet = { faults: "none", crash: false, byzantine: 0 } as const
  expect(
    simulate({ spec, model, nodes, guarantees, ...load, ...quiet, seed: 1 }).failure
  ).toBeUndefined()
  expect(unappliedMax).toBeGreaterThan(1)
})
