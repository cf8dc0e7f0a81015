/** The two mistakes in Tendermint that are easiest to make, and what finds each. */
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Simulation } from "quorate/testing"
import { equivocating } from "../../../examples/tendermint/faulty.ts"
import { TendermintNode } from "../../../examples/tendermint/tendermint.ts"
import { TWO_ROUNDS } from "../../../tools/sim/smallGroups.ts"
import { mutateHandlers } from "../../support/mutateHandlers.ts"
import { withQuorum } from "../../support/withQuorum.ts"
import { modelCheckBoth } from "./compareVariants.ts"

const changed = (
  protocol: typeof TendermintNode,
  name: string,
  change: Parameters<typeof mutateHandlers>[2]
): typeof TendermintNode => ({ ...protocol, spec: mutateHandlers(protocol.spec, [name], change) })

/** The search is about one height, so that it ends soon: nobody proposes above it. */
const Short = changed(TendermintNode, "onTurnEnd", (context, run) =>
  context.state.height === 1 ? run(context) : context.wait
)
/** Nor does a node tell others what it has decided: they decide by their own votes. */
const Once = changed(Short, "precommit", (context, run) =>
  run({ ...context, forward: { ...context.forward, decided: () => context.wait } })
)
const WithoutLocks = changed(Once, "propose", (context, run) =>
  run({ ...context, state: { ...context.state, locked: undefined } })
)

it.effect("nodes that forget their locks decide two values", () =>
  modelCheckBoth({
    wrong: WithoutLocks,
    right: Once,
    ...TWO_ROUNDS,
    cpuSecondsMax: 60,
    steps: 13,
    property: (group) => group.agreement("submit", ({ sum }) => sum)
  })
)

it.effect("f + 1 votes for 2f + 1 let a node that lies give two nodes two values", () =>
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
