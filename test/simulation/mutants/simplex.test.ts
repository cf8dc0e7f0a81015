/** A mutation test that removes Simplex's safety rule. Only early timers can expose the bug. */
import { expect, it } from "@effect/vitest"
import * as Context from "effect/Context"
import { simulate, toSimulateOptions } from "#internal/testing"
import { counter, toAddition } from "../../../examples/simplex/counter.ts"
import { simplex } from "../../../examples/simplex/simplex.ts"
import { mutateContext } from "../../support/protocols/mutateHandlers.ts"

const correct = simplex(counter, { timeoutMs: 1_000 })
/** A node finalizes its current view although it has timed out in that view. */
const forgetsTimeout = mutateContext(correct, ["vote", "notarized"], ({ state, index }) =>
  index === state.view ? { state: { ...state, timedOut: 0 } } : {}
)
/** About one run in 50 finds the bug. The search starts at a known seed, to save time. */
const FIRST_SEED = 28

/** Runs with the defaults of `Simulation.check`: nothing steers the run toward the bug. */
const getFailure = (protocol: typeof correct, seed: number) => {
  const options = { nodes: 4, mayLag: true, calls: { submit: [1, 10, -3].map(toAddition) } }
  return simulate({ ...toSimulateOptions(protocol, options, Context.empty()), seed }).failure
}

it("random runs find that Simplex must not finalize a nullified view, with a 1 s timeout", () => {
  for (let seed = FIRST_SEED; seed < FIRST_SEED + 500; seed++) {
    const failure = getFailure(forgetsTimeout, seed)
    if (failure === undefined) continue
    expect(failure).toMatch(/agreement violated: finalized view \d+ skips finalized view/)
    return expect(getFailure(correct, seed)).toBeUndefined()
  }
  expect.fail("no run has found it")
})
