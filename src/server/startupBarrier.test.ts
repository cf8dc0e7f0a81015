import { describe, expect, it } from "vitest"
import { LIMITS } from "../base/limits.ts"
import type { FaultModel } from "../quorum/FaultModel.ts"
import { makeQuorumSystem } from "../quorum/QuorumSystem.ts"
import { StartupBarrier } from "./startupBarrier.ts"

const makeBarrier = (model: FaultModel, size: number, durable = true) => {
  const time = { nowMs: 5_000 }
  const members = Array.from({ length: size }, (_, i) => i + 1)
  const clock = { nowMs: () => time.nowMs }
  const gate = new StartupBarrier(makeQuorumSystem(members, model), 0, LIMITS, clock, durable)
  return { gate, wait: () => (time.nowMs += LIMITS.startWaitMs) }
}

describe("StartupBarrier", () => {
  it("opens immediately in a single-node group", () => {
    expect(makeBarrier("crash", 1).gate.isOpen).toBe(true)
  })

  it.each([
    ["crash", 3, 1],
    ["crash", 5, 2],
    ["byzantine", 4, 2],
    ["byzantine", 7, 4]
  ] as const)(
    "in a %s group of %i, waits for all peers, or for %i after the timeout",
    (model, size, required) => {
      const [all, some] = [makeBarrier(model, size), makeBarrier(model, size)]
      for (let rank = 1; rank < size; rank++) {
        expect(all.gate.isOpen).toBe(false)
        all.gate.confirm(rank)
      }
      expect(all.gate.isOpen).toBe(true)
      some.wait()
      for (let rank = 1; rank <= required; rank++) {
        expect(some.gate.isOpen).toBe(false)
        some.gate.confirm(rank)
      }
      expect(some.gate.isOpen).toBe(true)
    }
  )

  it("opens with the first quorum or after the timeout in a non-durable group", () => {
    const [some, alone] = [makeBarrier("byzantine", 4, false), makeBarrier("byzantine", 4, false)]
    some.gate.confirm(1)
    expect(some.gate.isOpen).toBe(false)
    some.gate.confirm(2)
    expect(some.gate.isOpen).toBe(true)
    expect(alone.gate.isOpen).toBe(false)
    alone.wait()
    expect(alone.gate.isOpen).toBe(true)
  })

  it("reports a stale WAL once a correct member has received messages that the WAL lacks", () => {
    expect(makeBarrier("crash", 3).gate.dispute(1)).toBe(true)
    const { gate } = makeBarrier("byzantine", 4)
    expect([gate.dispute(1), gate.dispute(1), gate.dispute(2)]).toEqual([false, false, true])
  })

  it("stays closed once the WAL is known to be stale, even if a quorum confirms it", () => {
    const { gate, wait } = makeBarrier("crash", 3)
    gate.dispute(1)
    gate.confirm(2)
    wait()
    expect(gate.isOpen).toBe(false)
  })

  it("does not wait for a Byzantine member that claims to have received more", () => {
    const { gate } = makeBarrier("byzantine", 4)
    gate.dispute(1)
    gate.confirm(2)
    gate.confirm(3)
    expect(gate.isOpen).toBe(true)
  })

  it("keeps waiting for the last peer if another peer both disputes and confirms the WAL", () => {
    const { gate } = makeBarrier("byzantine", 4)
    gate.dispute(1)
    gate.confirm(1)
    gate.confirm(2)
    expect(gate.isOpen).toBe(false)
    gate.confirm(3)
    expect(gate.isOpen).toBe(true)
  })
})
