import { expect, it, vi } from "vitest"
import { LIMITS } from "../../../../src/base/limits.ts"
import { makeQuorumSystem } from "../../../../src/quorum/QuorumSystem.ts"
import { Engine } from "../../../../src/server/engine/engine.ts"
import { makeProtocols, type ReplicaPort } from "./protocol.ts"

/** Starts one engine per epoch, in the given order. The engines share one replica port. */
const start = (epochs: ReadonlyArray<number>, { hasState }: { readonly hasState: boolean }) => {
  const port = { onLeader: vi.fn(), onEpochStart: vi.fn() }
  const [{ spec }] = makeProtocols(port as object as ReplicaPort<unknown>)
  const engines = new Map<number, Engine>()
  let atMs = 0
  for (const epoch of epochs) {
    const system = makeQuorumSystem([1, 2, 3], "crash")
    const options = { self: 1, system, protocols: [spec], limits: LIMITS, epoch }
    const engine = new Engine({ ...options, isEffect: () => false })
    if (hasState) for (const { lane } of engine.state.machines.values()) lane.applied = 1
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

// A node reopens a canceled epoch after its successor if the other members proceeded with it.
it.each([
  [1, 2],
  [2, 1]
])("only the newest epoch reports the leader if epoch %d opens before %d", (...order) => {
  const { port, reportsLeader } = start(order, { hasState: true })
  expect([1, 2, 1, 2].map(reportsLeader)).toEqual([true, true, false, true])
  expect(port.onEpochStart).toHaveBeenCalledTimes(2)
})

it("an epoch keeps reporting the leader while its successor lacks the state", () => {
  const { reportsLeader } = start([1, 2], { hasState: false })
  expect([1, 2, 1].map(reportsLeader)).toEqual([true, false, true])
})
