/** Groups whose nodes are at several sites. */
import { it } from "@effect/vitest"
import { expect } from "vitest"
import { Bracha } from "../../examples/reliable-broadcast/bracha.ts"
import { Simulation } from "../../src/testing/index.ts"

const sites = {
  names: ["a", "b"],
  roundTripMs: [
    [0, 400],
    [400, 0]
  ]
}
const options = { nodes: 4, byzantine: 0, sites, calls: { broadcast: [{ text: "a" }] } }

it.effect.each(["envelopes", "links"] as const)("messages take their times over %s", (transport) =>
  Simulation.check(Bracha, { ...options, transport, faults: "none", runs: 5 }, ({ calls }) => {
    // Three of the four nodes must hear each other. The first calls also wait for connections.
    const fastestMs = Math.min(...calls.map(({ beganMs, endedMs }) => endedMs - beganMs))
    expect(fastestMs).toBeGreaterThanOrEqual(400)
    expect(fastestMs).toBeLessThan(500)
    return { holds: true }
  })
)

it.effect("packets are lost, and connections and nodes fail", () =>
  Simulation.check(
    Bracha,
    { ...options, sites: { ...sites, loss: 0.01, mbitPerSec: 1 }, runs: 10 },
    (run) => run.agreement("broadcast", ({ text }) => text)
  )
)
