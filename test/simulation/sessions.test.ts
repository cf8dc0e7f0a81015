/** Simulates many clients and a small session table. Evicted calls must never execute again. */
import { expect, it } from "vitest"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { encodeCalls, type SimulateOptions, simulate } from "../../src/testing/internal.ts"
import { scaleSeeds } from "../support/seeds.ts"
import { findFirstFailure, skipOnReplay } from "./mutations.ts"

const CROWDED: Omit<SimulateOptions, "seed"> = {
  spec: Bracha.spec,
  nodes: 4,
  byzantine: 1,
  model: "byzantine",
  choices: encodeCalls(Bracha.spec, { broadcast: [{ text: "a" }, { text: "b" }, { text: "c" }] }),
  faults: "all",
  crash: true,
  // Totality is not guaranteed for evicted sessions.
  guarantees: { totality: false, quorums: true },
  clients: 6,
  // A node never evicts a session that is dated in its future. Clocks are skewed by up to a minute,
  // so without a lower `sessionAheadMsMax`, three such sessions could block all other clients for
  // that long.
  limits: { sessionsMax: 3, sessionEvictAgeMs: 200, sessionAheadMsMax: 5_000 }
}

it("P7: a node never processes a call from an evicted session", () => {
  const totals = { answered: 0, evictions: 0 }
  for (let seed = 1; seed <= scaleSeeds(12); seed++) {
    const run = simulate({ ...CROWDED, seed })
    expect(run.failure, `seed ${seed}`).toBeUndefined()
    totals.answered += run.checkers.completedCalls
    totals.evictions += run.checkers.sessions.evictions
  }
  expect(totals.answered).toBeGreaterThan(scaleSeeds(62))
  expect(totals.evictions).toBeGreaterThan(scaleSeeds(31))
})

it("the simulator detects an expiry watermark that is lost in a restart", () => {
  const run = findFirstFailure({ ...CROWDED, decorate: skipOnReplay("expiryWatermark") }, 500)
  expect(run?.failure).toMatch(
    /P7: .* after evicting its session|P7: .* expiry watermark|P8: .* sessions/
  )
})
