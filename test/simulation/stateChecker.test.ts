/** The checker of states: an application's state must be that of a sequential run. */
import { describe, expect, it } from "vitest"
import type { ProtocolSpec } from "../../src/server/types/protocol.ts"
import {
  choicesOf,
  crashAt,
  crashPoints,
  type Decorate,
  type SimulateOptions
} from "../../src/testing/index.ts"
import { PROTOCOLS } from "../../tools/sim/protocols.ts"
import { SCENARIOS } from "../../tools/sim/scenarios.ts"
import { Sum } from "../../tools/sim/sumProtocol.ts"
import { firstFailure, stepping } from "./mutations.ts"

const { application } = Sum.stateful!
/** A sum whose answers are empty. */
const Mute: ProtocolSpec = {
  ...Sum,
  stateful: {
    ...Sum.stateful,
    application: {
      ...application!,
      apply: (state, command, context) => {
        application!.apply(state, command, context)
        return {}
      }
    }
  }
}
const options: Omit<SimulateOptions, "seed"> = {
  spec: Mute,
  nodes: 3,
  byzantine: 0,
  model: "crash",
  faults: "all",
  crash: true,
  choices: choicesOf(Mute, PROTOCOLS["sum"]!.calls),
  promises: { totality: true, quorums: true }
}

describe("finds", () => {
  it("a node that skips a command, though no answer shows it", () => {
    const spec = (it: ProtocolSpec, node: number): ProtocolSpec => {
      const { apply } = it.stateful!.application!
      const lossy: typeof apply = (state, command, context) =>
        node === 2 && context.index === 3 ? {} : apply(state, command, context)
      return {
        ...it,
        stateful: { ...it.stateful, application: { ...it.stateful!.application!, apply: lossy } }
      }
    }
    const found = firstFailure({ ...options, decorate: { spec } }, 20)
    expect(found?.failure).toMatch(/state: node 2 holds at slots\/\d+ .*, a sequential run/)
    expect(firstFailure(options, 20)?.failure).toBeUndefined()
  })

  it("a node that forgets after a restart up to which index it has installed a state", () => {
    const stale: Decorate = {
      engine: stepping((step) => (input) => {
        if (input.kind !== "replay") return step(input)
        const entries = input.record.entries.map((entry) =>
          entry.kind === "installed" ? { ...entry, index: entry.index + 1 } : entry
        )
        return step({ ...input, record: { entries } })
      })
    }
    const scenario = { ...SCENARIOS["state transfer"]!(13), decorate: stale }
    // Only the last ones show it.
    const points = crashPoints(scenario)
      .filter(({ node }) => node === 3)
      .slice(-60)
      .reverse()
    expect(points.some((point) => crashAt(scenario, point).failure)).toBe(true)
  })
})
