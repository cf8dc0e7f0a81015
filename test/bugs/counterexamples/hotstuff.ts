import { HotStuffNode } from "../../../examples/hotstuff/hotstuff.ts"
import { encodeCalls } from "../../../src/testing/internal.ts"
import { mutateHandlers } from "../../support/protocols/mutateHandlers.ts"
import { runScript } from "./runScript.ts"

const { spec } = HotStuffNode

const GROUP = {
  spec,
  model: "byzantine",
  nodes: 4,
  choices: encodeCalls(spec, { submit: [{ amount: 1 }, { amount: 10 }] }),
  guarantees: { totality: false, quorums: false },
  limits: { bodyBytesMax: 1_048_576 }
} as const

/** Starts each of its views by proposing from the first height again. */
const forking = mutateHandlers(spec, ["onTurnEnd"], ({ state, ...context }, run) => {
  const isOwn = state.high.chain.blocks[0]?.view === state.view
  return run({ ...context, state: isOwn ? state : { ...state, high: { chain: { blocks: [] } } } })
})

/**
 * Only node 1 sees its proposal for `height`, which certifies the block below it. The nodes in
 * `restarted` then restart, and the Byzantine node 2 forks the chain.
 */
export const forkAfterHiddenProposal = (height: number, restarted: ReadonlyArray<number> = []) =>
  runScript(
    { ...GROUP, byzantine: [2], byzantineSpec: forking },
    ({ world: { time }, hold, restart, beforeSend }) =>
      beforeSend({ node: 1, phase: "propose", index: height }, () => {
        for (const node of [2, 3, 4]) hold(1, node)
        time.after(100, () => restarted.forEach(restart))
      })
  )
