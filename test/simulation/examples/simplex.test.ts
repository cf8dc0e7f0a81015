import { describe, expect, it } from "@effect/vitest"
import { flattenStep } from "../../../src/server/engine/types/directive.ts"
import { encodeCalls, type SimulateOptions, simulate } from "../../../src/testing/internal.ts"
import { RUNS } from "../../sim/protocols.ts"
import { mutateHandlers } from "../../support/protocols/mutateHandlers.ts"

const { calls, ...group } = RUNS["simplex"]!
const FAULT_FREE = { faults: "none", crash: false, byzantine: 0, seed: 1 } as const

/** Runs the protocol without random faults, and shows every run of the named handlers to `spy`. */
const observe = (
  names: ReadonlyArray<string>,
  spy: (context: any, step: any) => void,
  options: Partial<SimulateOptions>
) => {
  const spec = mutateHandlers(options.spec ?? group.spec, names, (context, run) => {
    const step = run(context)
    spy(context, step)
    return step
  })
  const choices = encodeCalls(spec, calls)
  const { failure } = simulate({ ...group, ...FAULT_FREE, choices, ...options, spec })
  expect(failure).toBeUndefined()
}

describe("Simplex", () => {
  it("orders each request once, although a leader proposes before its parent is final", () => {
    const decided = new Map<number, ReadonlyArray<any>>()
    const record = (_: unknown, step: any) => {
      for (const { kind, index, items } of flattenStep(step) as Array<any>)
        if (kind === "apply") decided.set(index, items)
    }
    observe(["finalize"], record, { clients: 4, callsPerClient: 4, behavior: { gapMsMax: 5 } })
    const requests = [...decided.values()].flat().map(({ call }) => `${call.session}/${call.index}`)
    expect(requests.length).toBeGreaterThan(8)
    expect(requests).toEqual([...new Set(requests)])
  })

  it.each([
    { name: "a wrong timestamp before the first block is final", timeMs: 86_400_000, parent: 1 },
    { name: "NaN as a timestamp after the first leader has failed", timeMs: Number.NaN, parent: 0 }
  ])("rejects $name", ({ timeMs, parent }) => {
    const voted = new Set<number>()
    // Node 2 leads view 1, and the Byzantine node 3 leads view 2. All correct clocks read 0.
    const handlers = ["onTurnEnd", "propose", "finalize"]
    const spec = mutateHandlers(group.spec, handlers, (context, run) => {
      const { self, index, state, forward, wait } = context
      const propose = (block: { view: number }) => {
        if (block.view === 1 && parent === 0) return []
        return forward.propose(self === 3 ? { ...block, timeMs } : block)
      }
      const vote = (ref: object) => {
        if (self !== 3) voted.add(index)
        return forward.vote(ref)
      }
      // Nodes postpone their first decision, so they have no finalized timestamp in view 2.
      if (index === 1 && context.message === undefined && state.view < 3) return wait
      return run({ ...context, clock: { nowMs: 0 }, forward: { ...forward, propose, vote } })
    })
    const { failure } = simulate({
      ...group,
      ...FAULT_FREE,
      spec,
      choices: encodeCalls(spec, calls),
      clients: 1,
      callsPerClient: 2,
      byzantine: [3],
      byzantineSpec: spec,
      sites: { names: ["here"], roundTripMs: [[10]] }
    })
    expect(failure).toBeUndefined()
    expect([1, 2, 3].filter((view) => voted.has(view))).toEqual(parent === 1 ? [1, 3] : [3])
  })

  it("tolerates three Byzantine nodes of five if they hold less than a third of the weight", () => {
    let applied = 0
    const record = ({ lanes }: any) => (applied = Math.max(applied, lanes.views.applied))
    const weighted = { nodes: 5, weights: [40, 30, 10, 10, 10], byzantine: [3, 4, 5] }
    observe(["onTurnEnd"], record, { ...weighted, clients: 2, callsPerClient: 3 })
    expect(applied).toBeGreaterThan(2)
  })
})

// The checkpoint interval is 4. Minimmit also keeps the checkpoint's own view.
describe.each([
  { name: "simplex", viewsMax: 4 },
  { name: "minimmit", viewsMax: 5 }
])("$name", ({ name, viewsMax }) => {
  it("discards old views, and a node that missed them catches up by state transfer", () => {
    const { spec, nodes: size } = RUNS[name]!
    const nodes = new Map<number, any>()
    const installed = new Set<number>()
    const record = ({ self, state, lanes, index }: any) => {
      if (index > state.finalized) installed.add(self)
      const size = state.blocks.size + state.notarized.size + state.nullified.size
      nodes.set(self, { applied: lanes.views.applied, size })
    }
    observe(["onTurnEnd", "onCheckpoint"], record, {
      spec,
      nodes: size,
      clients: 2,
      callsPerClient: 12,
      // A small limit makes the other nodes delete the messages that node 4 has missed.
      limits: { bodyBytesMax: 4_096, sentLogBytesMax: 8_192 },
      scriptMs: 20_000,
      script: ({ world: { time }, nodes }) => {
        time.after(100, () => nodes[3]!.crash())
        time.after(15_000, () => nodes[3]!.boot())
      }
    })
    expect([...installed]).toEqual([4])
    const { applied } = nodes.get(1)
    expect(applied).toBeGreaterThan(12)
    for (const node of nodes.values()) {
      expect(node.applied).toBe(applied)
      // Each view has a block and an outcome.
      expect(node.size).toBeLessThanOrEqual(2 * viewsMax)
    }
  })
})
