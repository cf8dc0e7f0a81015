/** Simulates a replicated counter with leader changes, and injects bugs that must be detected. */

import { Effect } from "effect"
import { describe, expect, it } from "vitest"
import { CounterNode } from "../../examples/counter/counter.ts"
import { wrapHandlers } from "../../src/server/engine/handlers/wrapHandlers.ts"
import type { MethodSpec, ProtocolSpec } from "../../src/server/engine/types/protocol.ts"
import { Simulation } from "../../src/testing/index.ts"
import { encodeCalls, type SimulateOptions } from "../../src/testing/internal.ts"
import { withAmnesia } from "../support/protocols/amnesia.ts"
import { scaleSeeds } from "../support/seeds.ts"
import { findFirstFailure, quorumOneShort } from "./mutations.ts"

const { spec } = CounterNode
const makeOptions = (spec: ProtocolSpec): Omit<SimulateOptions, "seed"> => ({
  spec,
  nodes: 3,
  byzantine: 0,
  model: "crash",
  choices: encodeCalls(spec, { add: [{ amount: 1 }, { amount: 10 }, { amount: -3 }] }),
  faults: "all",
  crash: true,
  guarantees: { totality: true, quorums: true }
})

it.each([
  [3, 8],
  [4, 4],
  [5, 4]
])("a counter on %i nodes preserves agreement under all faults", (nodes, seeds) => {
  expect(
    findFirstFailure({ ...makeOptions(spec), nodes }, scaleSeeds(seeds))?.failure
  ).toBeUndefined()
})

it("run.replied counts every node, although the client called only the leader", async () => {
  const options = { nodes: 3, runs: 3, calls: { add: [{ amount: 1 }] }, faults: "none" } as const
  const checked = Simulation.check(CounterNode, options, (run) => run.replied("add", 3))
  expect((await Effect.runPromise(checked)).runs).toBe(3)
})

/** Returns the counter protocol with one method modified. */
const withMethod = (
  name: string,
  change: (method: MethodSpec) => Partial<MethodSpec>
): ProtocolSpec => ({
  ...spec,
  methods: spec.methods.map((m) => (m.name === name ? { ...m, ...change(m) } : m))
})
/** Returns the counter protocol with one field of a handler's context overridden. */
const withContextField = (
  name: string,
  key: string,
  value: (context: any) => unknown
): ProtocolSpec =>
  wrapHandlers(spec, (run, of) => {
    if (of.kind !== "method" || of.method.name !== name) return run
    return (context) => run(Object.create(context, { [key]: { value: value(context) } }))
  })
/** Returns the counter protocol with `adopt` applied to the accepted proposals in each promise. */
const adopting = (adopt: (accepted: ReadonlyArray<{ ballot: number }>) => object): ProtocolSpec =>
  withMethod("promise", ({ input }) => ({
    input: {
      ...input,
      decode: (bytes) => {
        const message: any = input.decode(bytes)
        return { ...message, accepted: adopt(message.accepted) }
      }
    }
  }))
const CONFLICT = /agreement|sequential|conflicting commands were decided|never completed/

describe("simulating the counter's leader election", () => {
  it("detects a leader elected by one vote less than a quorum", () => {
    const guarantees = { totality: true, quorums: false }
    const options = { ...makeOptions(spec), guarantees, decorate: quorumOneShort }
    expect(findFirstFailure(options, 100)?.failure).toMatch(CONFLICT)
  })

  /** Forces constant leader changes by partitioning each node from the others in turn. */
  const rotatingPartition: Partial<SimulateOptions> = {
    clients: 5,
    scriptMs: 8000,
    script: ({ world: { time, network } }) => {
      for (let turn = 0; turn < 24; turn++) {
        const alone = 1 + (turn % 3)
        time.after(50 + 300 * turn, () => {
          for (const node of [1, 2, 3]) if (node !== alone) network.cut(alone, node, 250)
        })
      }
    }
  }

  it.each<[string, ProtocolSpec]>([
    ["a leader that ignores accepted values", adopting(() => [])],
    [
      "a leader that adopts the lowest ballot",
      adopting((all) => all.map((p) => ({ ...p, ballot: 1_000_000 - p.ballot })))
    ],
    ["acceptors that forget accepted values", withAmnesia(spec, (state) => state.accepted.clear())],
    [
      "acceptors that break their promises",
      withContextField("accept", "state", ({ state }) => ({ ...state, promised: 0 }))
    ]
  ])("detects %s", (_, broken) => {
    const found = findFirstFailure({ ...makeOptions(broken), ...rotatingPartition }, 2_000)
    expect(found?.failure).toMatch(CONFLICT)
  })

  it("finds no violation in the correct protocol under constant leader changes", () => {
    const failed = findFirstFailure({ ...makeOptions(spec), ...rotatingPartition }, scaleSeeds(2))
    expect(failed?.failure).toBeUndefined()
  })
})
