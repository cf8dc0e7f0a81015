/** Mutation tests for two common Tendermint bugs: ignoring locks and using too small a quorum. */
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Simulation } from "quorate/testing"
import { equivocating } from "../../../examples/tendermint/faulty.ts"
import { TendermintNode } from "../../../examples/tendermint/tendermint.ts"
import { TWO_ROUNDS } from "../../../tools/sim/smallGroups.ts"
import { mutateHandlers } from "../../support/protocols/mutateHandlers.ts"
import { withQuorum } from "../../support/protocols/withQuorum.ts"
import { modelCheckBoth } from "./compareVariants.ts"

const changed = (
  protocol: typeof TendermintNode,
  name: string,
  change: Parameters<typeof mutateHandlers>[2]
): typeof TendermintNode => ({ ...protocol, spec: mutateHandlers(protocol.spec, [name], change) })

/** Proposes only at height 1, which keeps the state space small. */
const Short = changed(TendermintNode, "onTurnEnd", (context, run) =>
  context.state.height === 1 ? run(context) : context.wait
)
/** Also suppresses decision broadcasts, so that each node decides from the votes alone. */
const Once = changed(Short, "precommit", (context, run) =>
  run({ ...context, forward: { ...context.forward, decided: () => context.wait } })
)
const WithoutLocks = changed(Once, "propose", (context, run) =>
  run({ ...context, state: { ...context.state, locked: undefined } })
)

it.effect("Tendermint decides two values if nodes ignore their locks", () =>
  modelCheckBoth({
    buggy: WithoutLocks,
    correct: Once,
    ...TWO_ROUNDS,
    cpuSecondsMax: 60,
    steps: 13,
    property: (group) => group.agreement("submit", ({ sum }) => sum)
  })
)

it.effect("Tendermint with quorums of f + 1 lets a Byzantine node violate agreement", () =>
  Effect.gen(function* () {
    const spec = withQuorum(TendermintNode.spec, ["prevote", "precommit"], "oneCorrect")
    const found = yield* Effect.flip(
      Simulation.check(
        { ...TendermintNode, spec },
        {
          nodes: 4,
          byzantine: { nodes: [4], attack: equivocating },
          runs: 10,
          calls: { submit: [{ amount: 1 }, { amount: 2 }] }
        },
        (run) => run.agreement("submit", ({ sum }) => sum)
      )
    )
    expect(found.reason).toMatch(/agreement: node \d decided heights\/\d+ as/)
  })
)
