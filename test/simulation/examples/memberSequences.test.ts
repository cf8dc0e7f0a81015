/** Loads Alea-BFT and EPaxos in the two ways that stop a protocol whose proposers share a lane. */
import { describe, expect, it } from "@effect/vitest"
import { Effect } from "effect"
import type { Protocol } from "quorate"
import { ModelChecker, operation, Simulation } from "quorate/testing"
import { add, CounterNode } from "../../../examples/alea/counter.ts"
import { epaxos } from "../../../examples/epaxos/epaxos.ts"
import { isLinearizable, swap } from "../../../examples/epaxos/register.ts"
import { wrapHandlers } from "../../../src/server/engine/handlers/wrapHandlers.ts"
import { encodeState } from "../../../src/state/stateCodec.ts"

const ROUND_TRIP_MS = 50
const names = ["a", "b", "c", "d", "e"]
const sites = {
  names,
  roundTripMs: names.map((a) => names.map((b) => (a === b ? 0 : ROUND_TRIP_MS)))
}
const WAN = { costUs: { message: 0 }, sites, site: "a", warmupSeconds: 0 }
const withoutNode = (node: number) => [{ node, afterSeconds: 0 }]

/** Returns a protocol that records the size of its state at each timer. */
const recordSizes = <Self>(protocol: Protocol<Self, never>, sizes: Array<number>) => ({
  ...protocol,
  spec: wrapHandlers(protocol.spec, (run, { kind }) => (context) => {
    if (kind === "timer") sizes.push(encodeState({ ...context.state }).length)
    return run(context)
  })
})

describe.each([
  ["all nodes are up", false],
  ["a node is down from the start", true]
])("one node proposes 10,000 calls while %s", (_, isDown) => {
  it.effect("in Alea-BFT", () =>
    Effect.gen(function* () {
      const sizes: Array<number> = []
      const load = { nodes: 4, inflight: 128, seconds: 65, faults: isDown ? withoutNode(4) : [] }
      const result = yield* Simulation.measure(recordSizes(CounterNode, sizes), add(1), {
        ...WAN,
        ...load
      })
      expect(result.operations).toBeGreaterThanOrEqual(10_000)
      expect(result.errors).toBe(0)
      expect(Math.max(...sizes)).toBeLessThan(1_000)
    })
  )

  it.effect("in EPaxos, whose fast path takes two message delays", () =>
    Effect.gen(function* () {
      const sizes: Array<number> = []
      let count = 0
      const call = Effect.suspend(() => swap(1, `${count++ % 100}`, ""))
      const load = { nodes: 5, inflight: 16, seconds: 32, faults: isDown ? withoutNode(5) : [] }
      const protocol = recordSizes(epaxos({ window: 32 }), sizes)
      const result = yield* Simulation.measure(protocol, call, { ...WAN, ...load })
      expect(result.operations).toBeGreaterThanOrEqual(10_000)
      expect(result).toMatchObject({ errors: 0, p50Us: 1_000 * ROUND_TRIP_MS })
      expect(Math.max(...sizes)).toBeLessThan(20_000)
    })
  )
})

it.effect("EPaxos is linearizable in every interleaving of two interfering commands", () =>
  Effect.gen(function* () {
    const clients = [1, 2].map((node) => operation("swap", `${node}`, swap(node, "x", `${node}`)))
    const options = { nodes: 3, clients, timers: 0, cpuSecondsMax: 60 }
    const result = yield* ModelChecker.check(epaxos({ window: 2 }), options, isLinearizable)
    expect(result).toMatchObject({ isComplete: true, completed: 2 })
  })
)
