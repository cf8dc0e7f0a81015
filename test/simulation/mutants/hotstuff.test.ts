/** A mutation test that removes the lock from HotStuff's `safeNode` rule. */
import { expect, it } from "@effect/vitest"
import { encodeCalls, simulate } from "#internal/testing"
import { HotStuffNode } from "../../../examples/hotstuff/hotstuff.ts"
import { mutateHandlers } from "../../support/protocols/mutateHandlers.ts"

const { spec } = HotStuffNode
/** Overrides fields of the state that the named handler sees. */
const seeing = (name: string, change: (state: any) => object): typeof spec =>
  mutateHandlers(spec, [name], (context, run) =>
    run({ ...context, state: { ...context.state, ...change(context.state) } })
  )
const withoutLocks = seeing("propose", () => ({ locked: { height: 0, view: 0 } }))
/** When node 2 leads a view, it proposes from the first height again. */
const forgetful = seeing("onTurnEnd", ({ view, high }) =>
  high.chain.blocks[0]?.view === view ? {} : { high: { chain: { blocks: [] } } }
)

/** Mutes the leader, node 1, partway through a run, so that only it knows its last decisions. */
const getFailure = (protocol: typeof spec, seed: number) =>
  simulate({
    spec: protocol,
    seed,
    model: "byzantine",
    nodes: 4,
    byzantine: [2],
    byzantineSpec: forgetful,
    faults: "none",
    crash: false,
    choices: encodeCalls(spec, { submit: [{ amount: 1 }, { amount: 10 }] }),
    clients: 4,
    callsPerClient: 12,
    behavior: { gapMsMax: 10 },
    guarantees: { totality: false, quorums: false },
    scriptMs: 5300,
    script: ({ world: { time, network } }) =>
      time.after(1300, () => {
        for (const node of [2, 3, 4]) network.mute(1, node, 4000)
      })
  }).failure

it("HotStuff decides a height twice if nodes ignore their locks", () => {
  // The search starts at a seed that is known to find the bug, which saves time.
  for (let seed = 10; seed < 30; seed++) {
    expect(getFailure(spec, seed)).toBeUndefined()
    const failure = getFailure(withoutLocks, seed)
    if (failure === undefined) continue
    return expect(failure).toMatch(/agreement: node \d decided blocks\/\d+ as/)
  }
  expect.fail("no run has found it")
})
