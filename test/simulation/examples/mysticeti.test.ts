import { Effect } from "effect"
import { StateMachine } from "quorate"
import { describe, expect, it } from "vitest"
import { store } from "../../../apps/pbft/store.ts"
import { add, counter } from "../../../examples/mysticeti/counter.ts"
import { Mysticeti } from "../../../examples/mysticeti/gen/mysticeti/v1/mysticeti_quorate.ts"
import { mysticeti } from "../../../examples/mysticeti/mysticeti.ts"
import { Store } from "../../../gen/pbft/v1/applications_pb.ts"
import { makeQuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import { flattenStep } from "../../../src/server/engine/types/directive.ts"
import { type SimulateOptions, simulate, toPrograms } from "../../../src/testing/internal.ts"
import { RUNS } from "../../sim/protocols.ts"
import { mutateHandlers } from "../../support/protocols/mutateHandlers.ts"
import { findSeed } from "../../support/seeds.ts"

const node = mysticeti(counter)
const addAll = (count: number) =>
  Effect.forEach(new Array<number>(count).fill(1), add, { concurrency: "unbounded" })

/** Runs one client on a timely network, and counts the proposed requests. */
const observe = (
  protocol: typeof node,
  client: Effect.Effect<unknown, unknown, Mysticeti>,
  options: Partial<SimulateOptions> = {}
) => {
  const requests = new Map<string, number>()
  const spec = mutateHandlers(protocol.spec, ["propose"], (context, run) => {
    const { author, message } = context
    requests.set(`${author}/${message.round}`, message.requests.length)
    return run(context)
  })
  const { model, guarantees, nodes, limits } = RUNS["mysticeti"]!
  const { failure, errors, completed } = simulate({
    spec,
    model,
    guarantees,
    nodes,
    seed: 1,
    faults: "none",
    crash: false,
    byzantine: 0,
    limits: limits!,
    choices: [],
    programs: toPrograms(protocol, [client]),
    sites: { names: ["here"], roundTripMs: [[10]] },
    script: ({ nodes }) => {
      for (const replica of nodes) replica.limitDiskLatency(1)
    },
    ...options
  })
  expect([failure, ...errors]).toEqual([undefined])
  const proposed = [...requests.values()].reduce((sum, count) => sum + count, 0)
  return { completed, proposed }
}

describe("Mysticeti", () => {
  it("includes each request in one block only", () => {
    expect(observe(node, addAll(12))).toMatchObject({ completed: 12, proposed: 12 })
  })

  it("orders the requests that their Byzantine owner censors", () => {
    const byzantineSpec = mutateHandlers(node.spec, ["onTurnEnd"], (context, run) =>
      run({ ...context, calls: { count: context.calls.count, after: () => [] } })
    )
    expect(observe(node, addAll(4), { byzantine: [2], byzantineSpec }).completed).toBe(4)
  })

  it("orders a request whose block is followed by the longest run of faulty leaders", () => {
    // The three silent nodes lead 9 of every 12 rounds, which is more than `depth`.
    const shallow = mysticeti(counter, { depth: 4, interval: 8, timeoutMs: 50 })
    const byzantineSpec = mutateHandlers(shallow.spec, ["onTurnEnd"], () => [])
    const options = { weights: [32, 1, 1, 1], byzantine: [2, 3, 4], byzantineSpec }
    const calls = Effect.forEach([1, 1, 1], add)
    expect(observe(shallow, calls, options)).toMatchObject({ completed: 3, proposed: 3 })
  })

  it("rejects a group whose faulty leaders could exhaust the window", () => {
    const check = (light: number) => {
      const members = Array.from({ length: light + 1 }, (_, rank) => rank + 1)
      const getWeight = (member: number) => (member === 2 ? 1000 : 1)
      const system = makeQuorumSystem(members, "byzantine", undefined, {}, undefined, getWeight)
      return node.spec.stateful!.checkGroup!(system)?.reason
    }
    expect(check(80)).toBeUndefined()
    expect(check(81)).toMatch(/may need 515 rounds/)
  })

  it("applies a commit that exceeds a message, even if only one index is open at a time", () => {
    const { spec, ...protocol } = mysticeti(store)
    const lanes = { ...spec.stateful!.lanes, log: { window: 1 } }
    let commandsMax = 0
    const narrow = mutateHandlers(
      { ...spec, stateful: { ...spec.stateful, lanes } },
      ["onTurnEnd"],
      (context, run) => {
        const step = run(context)
        for (const it of flattenStep(step))
          if (it.kind === "apply") commandsMax = Math.max(commandsMax, it.items.length)
        return step
      }
    )
    // Each block holds one of these requests, and a message could hold two.
    const large = StateMachine.encodeCall(Store.method.put, { value: "v".repeat(7_000) })
    const submit = Mysticeti.use((client) => client.submit(large))
    const calls = Effect.all(new Array<typeof submit>(8).fill(submit), { concurrency: 8 })
    findSeed("a commit that exceeds a message", 100, (seed) => {
      const { completed } = observe({ ...protocol, spec: narrow }, calls, { seed })
      expect(completed, `seed ${seed}`).toBe(8)
      return commandsMax > 2
    })
  })
})
