// biome-ignore-all lint/nursery/noJsRestrictedProperties: the delay uses virtual time
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker } from "quorate/testing"
import { BinaryAgreementNode } from "../../../apps/blocks/agreement.ts"
import { BinaryAgreement } from "../../../gen/agreement/v1/agreement_quorate.ts"
import { simulate, toPrograms } from "../../../src/testing/internal.ts"
import { RUNS } from "../../sim/protocols.ts"
import { mutateContext } from "../../support/protocols/mutateHandlers.ts"

it("binary agreement decides although a Byzantine node drives it to the round limit", () => {
  // While node 3 is down, nodes 1 and 2 can finish rounds but cannot collect a quorum of `term`.
  const WithholdsTerm = mutateContext(BinaryAgreementNode, ["toss", "term"], ({ forward }) => ({
    forward: { ...forward, term: () => [] }
  }))
  let lastRound = 0
  const Observed = mutateContext(BinaryAgreementNode, ["toss"], ({ round }) => {
    lastRound = Math.max(lastRound, round)
    return {}
  })
  const client = BinaryAgreement.use((group) => group.agree({ yes: [1, 2, 3, 4] }))
  const { model, guarantees } = RUNS["binary-agreement"]!
  const { failure, errors, completed } = simulate({
    spec: Observed.spec,
    model,
    guarantees,
    nodes: 4,
    seed: 1,
    faults: "none",
    crash: false,
    byzantine: [4],
    byzantineSpec: WithholdsTerm.spec,
    choices: [],
    programs: toPrograms(BinaryAgreementNode, [Effect.delay(client, 1_000)]),
    sites: { names: ["here"], roundTripMs: [[2]] },
    scriptMs: 4_000,
    script: ({ world, nodes }) => {
      for (const node of nodes) node.limitDiskLatency(1)
      world.time.after(500, () => nodes[2]!.crash())
      world.time.after(4_000, () => nodes[2]!.boot())
    }
  })
  expect(lastRound).toBe(63)
  expect([failure, ...errors]).toEqual([undefined])
  expect(completed).toBe(1)
})

it.effect("two nodes decide in one round in every interleaving if the coin is their value", () =>
  Effect.gen(function* () {
    // Later rounds would make the state space too large.
    const OneRound = mutateContext(BinaryAgreementNode, ["toss"], ({ forward }) => ({
      votes: { coin: [1] },
      forward: { ...forward, bval: () => [] }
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
