/** Injects bugs into asynchronous binary agreement, and checks that the simulator finds them. */
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker } from "quorate/testing"
import { encodeCalls, simulate } from "#internal/testing"
import { AgreementNode } from "../../../examples/binary-agreement/agreement.ts"
import { RUNS } from "../../../tools/sim/protocols.ts"
import { mutateContext } from "../../support/protocols/mutateHandlers.ts"

const { calls: _, ...group } = RUNS["binary-agreement"]!
const choices = encodeCalls(group.spec, { agree: [{ yes: [1, 2] }, { yes: [2, 4] }] })
const calm = { faults: "none", crash: false, byzantine: 1, clients: 1, callsPerClient: 8 } as const
const SEEDS_MAX = 60

/** Returns the mutant's first failure, in a run that the correct protocol passes. */
const findFailure = ({ spec }: typeof AgreementNode): string | undefined => {
  for (let seed = 1; seed <= SEEDS_MAX; seed++) {
    const options = { ...group, ...calm, seed, choices }
    const { failure } = simulate({ ...options, spec })
    if (failure === undefined) continue
    expect(simulate(options).failure).toBeUndefined()
    return failure
  }
  return undefined
}

it("binary agreement stalls on split initial values if nodes do not relay estimates", () => {
  const NoRelay = mutateContext(AgreementNode, ["bval"], ({ forward }) => ({
    forward: { ...forward, bval: () => [] }
  }))
  expect(findFailure(NoRelay)).toMatch(/liveness/)
})

it("binary agreement stalls if a node stops as soon as it decides", () => {
  const StopsEarly = mutateContext(AgreementNode, ["toss"], ({ forward, reply }) => ({
    forward: { ...forward, term: reply }
  }))
  expect(findFailure(StopsEarly)).toMatch(/liveness|totality/)
})

it.effect("two nodes decide in one round in every interleaving if the coin is their value", () =>
  Effect.gen(function* () {
    // Later rounds would make the state space too large.
    const OneRound = mutateContext(AgreementNode, ["toss"], ({ forward, wait }) => ({
      votes: { coin: [1] },
      forward: { ...forward, bval: () => wait }
    }))
    const options = { nodes: 2, byzantine: [], calls: { agree: [{ yes: [1, 2] }] } }
    const { isComplete } = yield* ModelChecker.check(
      OneRound,
      options,
      (group) => group.agreement("agree", ({ yes }) => yes),
      (group) =>
        group.replies("agree").filter(({ message }) => message.yes).length === 2
          ? { holds: true }
          : { holds: false, reason: "a node did not decide yes" }
    )
    expect(isComplete).toBe(true)
  })
)
