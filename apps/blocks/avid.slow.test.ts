import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { AvidNode } from "quorate/blocks"
import { Simulation } from "quorate/testing"
import { bytesEqual } from "../../src/base/bytes.ts"
import { EquivocatingDealer } from "./faultyDealers.ts"

const values = ["a value that spans several fragments", "another value", ""].map((text) => ({
  data: new TextEncoder().encode(text)
}))
const calls = { disperse: values }

it.effect.each([
  { nodes: 4, byzantine: [2], runs: 6 },
  { nodes: 7, byzantine: [2, 3], runs: 1 }
])("$nodes nodes deliver a correct dealer's value despite Byzantine recipients", (group) =>
  Simulation.check(AvidNode, { ...group, leader: 1, calls }, (run) => [
    run.agreement("disperse", ({ data }) => data),
    run.replied("disperse", group.nodes - group.byzantine.length),
    run
      .replies("disperse")
      .every(({ message }) => values.some(({ data }) => bytesEqual(data, message.data)))
      ? { holds: true }
      : { holds: false, reason: "validity: a node delivered a value that no client sent" }
  ])
)

it.effect("a node that received a fragment of another value delivers the quorum's value", () =>
  Simulation.check(
    AvidNode,
    {
      nodes: 4,
      byzantine: { nodes: [1], faultyProtocol: EquivocatingDealer },
      faults: "none",
      runs: 2,
      calls
    },
    (run) => [run.agreement("disperse", ({ data }) => data), run.replied("disperse", 3)]
  )
)

it.effect("all correct nodes deliver a value, or none does, if the dealer is Byzantine", () =>
  Simulation.check(
    AvidNode,
    { nodes: 4, byzantine: [1], allowBlocking: true, faults: "none", runs: 6, calls },
    (run) => [run.agreement("disperse", ({ data }) => data), run.totality("disperse")]
  )
)

it.effect("AVID rejects a group with weights", () =>
  Effect.gen(function* () {
    const group = { nodes: 4, byzantine: 0, weights: [2, 1, 1, 1], calls }
    const exit = yield* Effect.exit(Simulation.check(AvidNode, group, () => []))
    expect(String(exit)).toContain("avid.v1.Avid does not support weights")
  })
)
