/** Simulates groups whose nodes are spread over several sites. */
import { it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { expect } from "vitest"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { Simulation } from "../../src/testing/index.ts"

const sites = {
  names: ["a", "b"],
  roundTripMs: [
    [0, 400],
    [400, 0]
  ]
}
const options = { nodes: 4, byzantine: 0, sites, calls: { broadcast: [{ text: "a" }] } }

/** Enough calls in sequence that the last ones do not wait for connections. */
const sequence = Effect.replicateEffect(
  ReliableBroadcast.use((client) => client.broadcast({ text: "a" })),
  10
)

it.effect.each(["envelopes", "links"] as const)("site delays apply over %s", (transport) =>
  Simulation.check(
    Bracha,
    { ...options, transport, clients: [sequence], faults: "none", runs: 5 },
    ({ calls }) => {
      // A quorum of three nodes spans both sites. The first calls also wait for connections.
      const fastestMs = Math.min(...calls.map(({ beganMs, endedMs }) => endedMs - beganMs))
      expect(fastestMs).toBeGreaterThanOrEqual(400)
      expect(fastestMs).toBeLessThan(500)
      return { holds: true }
    }
  )
)

it.effect.each(["envelopes", "links"] as const)("uplinks are shared over %s", (transport) =>
  Simulation.check(
    Bracha,
    {
      ...options,
      transport,
      sites: { names: ["a"], roundTripMs: [[2]], nodeMbitPerSec: 0.8 },
      calls: { broadcast: [{ text: "a".repeat(2000) }] },
      faults: "none",
      runs: 1
    },
    ({ calls }) => {
      // One copy takes 20 ms. A node sends three echoes before its first ready message.
      const fastestMs = Math.min(...calls.map(({ beganMs, endedMs }) => endedMs - beganMs))
      expect(fastestMs).toBeGreaterThan(100)
      return { holds: true }
    }
  )
)

it.effect("a multi-site group preserves agreement under packet loss and all faults", () =>
  Simulation.check(
    Bracha,
    { ...options, sites: { ...sites, loss: 0.01, mbitPerSec: 1, nodeMbitPerSec: 2 }, runs: 10 },
    (run) => run.agreement("broadcast", ({ text }) => text)
  )
)
