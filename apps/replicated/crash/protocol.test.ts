import { expect, it, vi } from "vitest"
import { LIMITS } from "../../../src/base/limits.ts"
import { makeQuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import { Engine } from "../../../src/server/engine.ts"
import { makeProtocols, type ReplicaPort } from "./protocol.ts"

// A node reopens a canceled epoch after its successor if the other members proceeded with it.
it.each([
  [1, 2],
  [2, 1]
])("only the newest epoch reports the leader if epoch %d opens before %d", (...order) => {
  const port = { onLeader: vi.fn(), onEpochStart: vi.fn() }
  const [{ spec }] = makeProtocols(port as object as ReplicaPort<unknown>)
  const open = (epoch: number) =>
    new Engine({
      self: 1,
      system: makeQuorumSystem([1, 2, 3], "crash"),
      protocols: [spec],
      limits: LIMITS,
      isEffect: () => false,
      epoch
    })
  const engines = new Map(order.map((epoch) => [epoch, open(epoch)]))
  let atMs = 0
  const reportsLeader = (epoch: number): boolean => {
    port.onLeader.mockClear()
    atMs += 1_000
    engines.get(epoch)!.step({ kind: "tick", atMs })
    return port.onLeader.mock.calls.length > 0
  }
  for (const engine of engines.values())
    engine.step({ kind: "started", atMs, expiryWatermarkMs: 0 })

  expect([1, 2, 1, 2].map(reportsLeader)).toEqual([true, true, false, true])
  expect(port.onEpochStart).toHaveBeenCalledTimes(2)
})
