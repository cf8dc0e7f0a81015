/** A node warns its operator when the state machine's state approaches its size limit. */
import { expect, it } from "vitest"
import { makeCounter } from "../../../../test/support/protocols/counter.ts"
import { makeRequest } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

it("a node reports a nearly full state once, and again only after it shrinks and regrows", () => {
  const counter = makeCounter(4)
  const size = ({ total }: { readonly total: number }): number => total
  const stateMachine = { ...counter.stateful!.stateMachine!, size }
  const spec = { ...counter, stateful: { ...counter.stateful!, stateMachine } }
  const nodes = new SteppedGroup(spec, 3, "crash", { stateBytesMax: 100 })
  const engine = nodes.engines.get(1)!
  let index = 0
  const reportsAfter = (by: number): number => {
    nodes.call(1, makeRequest("ctr", "add", { by }, { index: ++index }))
    nodes.settle()
    for (let i = 0; i < 3; i++) engine.step({ kind: "tick", atMs: 0 })
    return engine.status.counters["state_nearly_full"] ?? 0
  }
  expect([79, 1, 10, -15, 10, -20, 20].map(reportsAfter)).toEqual([0, 1, 1, 1, 1, 1, 2])
  expect(engine.status.gauges).toEqual({
    quorate_node_state_bytes: 85,
    quorate_node_state_limit_bytes: 100
  })
})
