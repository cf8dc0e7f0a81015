/** Tests that the simulator detects bugs that need a full window, and missed decisions. */
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Simulation } from "quorate/testing"
import { NormalCase } from "../../apps/pbft/normalCase.ts"
import { wrapHandlers } from "../../src/server/engine/handlers/wrapHandlers.ts"

const options = { nodes: 4, runs: 20, faults: "none", calls: { add: [{ amount: 1 }] } } as const

/** Returns the protocol with `change` applied to the result of every handler. */
const changed = (change: (step: any) => unknown) => ({
  ...NormalCase,
  spec: wrapHandlers(NormalCase.spec, (run) => (context) => change(run(context)))
})

it.effect("Simulation.check shrinks lane windows to detect a call that stalls at slot 5", () =>
  Effect.gen(function* () {
    // The primary never proposes beyond slot 4.
    const stuck = changed((step) =>
      step.method === "prePrepare" && step.message.slot > 4 ? [] : step
    )
    const { message } = yield* Effect.flip(Simulation.check(stuck, options))
    expect(message).toMatch(/liveness: call.*\nLane windows reduced for this run: slots = \d/s)
  })
)

it.effect("Simulation.check fails if a decision never reaches a node, unless mayLag is set", () =>
  Effect.gen(function* () {
    const without4 = changed((step) =>
      step.method === "commit" ? { ...step, to: [1, 2, 3] } : step
    )
    const { message } = yield* Effect.flip(Simulation.check(without4, { ...options, runs: 1 }))
    expect(message).toMatch(/totality: slots\/1 is decided, but not on node 4/)
    yield* Simulation.check(without4, { ...options, runs: 1, mayLag: true })
  })
)
