import { expect, it, vi } from "vitest"
import { LIMITS } from "../../../../src/base/limits.ts"
import { makeQuorumSystem } from "../../../../src/quorum/QuorumSystem.ts"
import { Engine } from "../../../../src/server/engine/engine.ts"
import { makeProtocols, type ReplicaPort } from "./protocol.ts"

/** Starts one engine per epoch, in the given order. The engines share one replica port. */
const start = (epochs: ReadonlyArray<number>) => {
  const port = { onLeader: vi.fn(), onEpochStart: vi.fn() }
  const [{ spec }] = makeProtocols(port as object as ReplicaPort<unknown>)
  const engines = new Map<number, Engine>()
  let atMs = 0
  for (const epoch of epochs) {
    const system = makeQuorumSystem([1, 2, 3], "crash")
    const options = { self: 1, system, protocols: [spec], limits: LIMITS, epoch }
    const engine = new Engine({ ...options, isEffect: () => false })
    engine.step({ kind: "started", atMs, expiryWatermarkMs: 0 })
    engines.set(epoch, engine)
  }
  const reportsLeader = (epoch: number): boolean => {
    port.onLeader.mockClear()
    atMs += 1_000
    engines.get(epoch)!.step({ kind: "tick", atMs })
    return port.onLeader.mock.calls.length > 0
  }
  return { port, reportsLeader }
}

it("only the newest epoch reports the leader", () => {
  const { port, reportsLeader } = start([1, 2])
  expect([1, 2, 1, 2].map(reportsLeader)).toEqual([true, true, false, true])
  expect(port.onEpochStart).toHaveBeenCalledTimes(2)
})
