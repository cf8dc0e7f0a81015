import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { BinaryAgreement, BinaryAgreementNode } from "quorate/blocks"
import { Simulation } from "quorate/testing"

const group = { nodes: 4, byzantine: [4], runs: 4 }

it.effect("correct nodes decide the same value from mixed values when one node is Byzantine", () =>
  Simulation.check(
    BinaryAgreementNode,
    { ...group, calls: { agree: [{ yes: [1, 2] }, { yes: [3, 4] }] } },
    (run) => [run.agreement("agree", ({ yes }) => yes), run.totality("agree")]
  )
)

it.effect("the decision is never a value that only the Byzantine node proposed", () => {
  const client = Effect.gen(function* () {
    const group = yield* BinaryAgreement
    expect((yield* group.agree({ yes: [4] })).yes).toBe(false)
    expect((yield* group.agree({ yes: [1, 2, 3] })).yes).toBe(true)
  })
  return Simulation.check(BinaryAgreementNode, { ...group, clients: [client] }, (run) =>
    run.totality("agree")
  )
})

it.effect("binary agreement rejects a weighted group", () =>
  Effect.gen(function* () {
    const options = { nodes: 4, weights: [2, 1, 1, 1], calls: { agree: [{}] } }
    const exit = yield* Effect.exit(Simulation.check(BinaryAgreementNode, options, () => []))
    expect(String(exit)).toContain("threshold signatures do not support weights")
  })
)
