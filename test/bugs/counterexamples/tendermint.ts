import { Tendermint } from "../../../examples/tendermint/gen/tendermint/v1/tendermint_quorate.ts"
import { TendermintNode } from "../../../examples/tendermint/tendermint.ts"
import { encodeCalls } from "../../../src/testing/internal.ts"
import { TWO_ROUNDS } from "../../sim/smallGroups.ts"
import { mutateContext, mutateHandlers } from "../../support/protocols/mutateHandlers.ts"
import { makeModelCheck } from "./makeModelCheck.ts"
import { CONNECTED_MS, callOnceConnected, runScript } from "./runScript.ts"

const { spec } = TendermintNode

/** Proposes only at height 1, which keeps the state space small. */
const Short = {
  ...TendermintNode,
  spec: mutateHandlers(spec, ["onTurnEnd"], (context, run) =>
    context.state.height === 1 ? run(context) : []
  )
}
/** Also suppresses decision broadcasts, so that each node decides from the votes alone. */
const Once = mutateContext(Short, ["precommit"], ({ forward }) => ({
  forward: { ...forward, decided: () => [] }
}))

export const checkTwoRounds = makeModelCheck(Once, TWO_ROUNDS, (group) =>
  group.agreement("submit", ({ sum }) => sum)
)

const GROUP = {
  spec,
  model: "byzantine",
  nodes: 4,
  choices: encodeCalls(spec, { submit: [{ amount: 1 }, { amount: 2 }] }),
  guarantees: { totality: "decisions", quorums: false },
  limits: { bodyBytesMax: 1_048_576 }
} as const

const twoCalls = callOnceConnected(
  TendermintNode,
  [1, 2].map((amount) => Tendermint.use((nodes) => nodes.submit({ amount })))
)

/**
 * In a group of three, two nodes form a quorum. Nodes 1 and 2 lock the first value, but only node 1
 * decides it. Node 2 restarts, and node 3 proposes another call in the next round.
 */
export const restartLockedNode = () =>
  runScript(
    { ...GROUP, ...twoCalls, nodes: 3, byzantine: 0 },
    ({ world: { time }, clients, hold, restart, beforeSend }) => {
      time.after(CONNECTED_MS, () => {
        hold(clients[0]!.endpoint, 3)
        hold(clients[1]!.endpoint, 2)
        hold(1, 3)
        // Node 3 prevotes nil before it receives the proposal, so it never sees a quorum for it.
        hold(2, 3, 2500)
      })
      beforeSend({ node: 1, phase: "precommit" }, () => hold(1, 2))
      beforeSend({ node: 2, phase: "precommit" }, () => time.after(100, () => restart(2)))
    }
  )
