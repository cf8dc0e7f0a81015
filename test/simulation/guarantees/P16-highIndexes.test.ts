/** Runs the protocols across slots 2^31 and 2^32. */
import { describe, expect, it } from "vitest"
import type { Codec } from "../../../src/server/engine/types/protocol.ts"
import { encodeCalls, type SimulateOptions, simulate } from "../../../src/testing/internal.ts"
import { drawSkipped } from "../../../src/testing/simulator/run/highIndexes.ts"
import { RUNS } from "../../sim/protocols.ts"
import { PaxosGroup } from "../../support/stepped/paxosGroup.ts"
import { findFirstFailure } from "../mutations.ts"

/** Returns the options of the first seed that starts just below the boundary. */
const startingBelow = (boundary: number, protocol: string): SimulateOptions => {
  const { calls, programs: _, ...run } = RUNS[protocol]!
  const choices = encodeCalls(run.spec, calls)
  const faults = { faults: "all", crash: true, byzantine: 0, callsPerClient: 6 } as const
  for (let seed = 1; ; seed++) {
    const options = { ...run, ...faults, choices, seed, highIndexes: true }
    const remaining = boundary - drawSkipped(options)
    if (remaining > 0 && remaining < 4) return options
  }
}

describe("simulation with highIndexes", () => {
  it.each([
    ["paxos", 31],
    ["paxos", 32],
    ["pbft", 31],
    ["pbft", 32],
    ["hetpaxos", 32],
    ["counter", 32]
  ])("%s applies slots beyond 2^%i under injected faults", (protocol, bits) => {
    const { failure, nodes } = simulate(startingBelow(2 ** bits, protocol))
    expect(failure).toBeUndefined()
    const applied = nodes.map(({ running }) => running?.engine.status.applied["slots"] ?? 0)
    expect(Math.max(...applied)).toBeGreaterThan(2 ** bits)
  })

  it("finds a slot that a record stores in 32 bits", () => {
    const options = startingBelow(2 ** 32, "paxos")
    const stateful = options.spec.stateful!
    const { decode, encode } = stateful.record!
    const record: Codec = {
      decode,
      encode: (message: any) => {
        if (message.record.value.slot >= 2 ** 32) throw new RangeError("invalid uint32")
        return encode(message)
      }
    }
    const spec = { ...options.spec, stateful: { ...stateful, record } }
    expect(findFirstFailure({ ...options, spec }, 20)?.failure).toMatch(/invalid uint32/)
  })
})

describe("Paxos", () => {
  it("commits puts across slot 2^32, and again after every node restarts", () => {
    const group = new PaxosGroup(3)
    const { bytes } = group.snapshot(1)
    for (const id of group.ids) group.transferState(id, { index: 2 ** 32 - 8, bytes })
    const answered = () =>
      new Set(group.replies.flatMap(({ reply }) => (reply.code ? [] : [reply.index]))).size
    group.later(1_000)
    expect(group.applied(1)).toBeLessThan(2 ** 32)
    group.put(8)
    expect(answered()).toBe(8)
    expect(group.applied(1)).toBeGreaterThan(2 ** 32)

    for (const id of group.ids) group.isolate(id)
    for (const id of group.ids) group.boot(id)
    for (const id of group.ids) group.reconnect(id)
    group.later(3_000)
    group.put(1)
    expect(answered()).toBe(9)
  })
})

describe("PBFT", () => {
  // An epoch begins at a high slot without a stable checkpoint, just as these runs do.
  it("changes views while the checkpoint of its first state is not yet stable", () => {
    const options = startingBelow(2 ** 32, "pbft")
    const DOWN_MS = 4_000
    let nowMs = () => 0
    const { failure, completed } = simulate({
      ...options,
      faults: "none",
      clients: 2,
      callsPerClient: 2,
      limits: { ...options.limits, startWaitMs: 0 },
      // Node 4 helps nodes 1 and 2 to prepare a batch, but neither commits nor sends checkpoints.
      byzantine: [4],
      byzantineSpec: options.spec,
      attack: { toMember: ({ phase, body }) => (phase === "prepare" ? body : undefined) },
      kills: (node, what) => node === 3 && what === "step" && nowMs() < DOWN_MS,
      scriptMs: DOWN_MS,
      script: ({ world }) => {
        nowMs = () => world.time.nowMs
      }
    })
    expect(failure).toBeUndefined()
    expect(completed).toBe(4)
  })
})
