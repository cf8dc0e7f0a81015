/** Simulates nodes that crash and restart from checkpoints, with and without injected bugs. */
import { describe, expect, it } from "vitest"
import {
  encodeCalls,
  type ReplicaDecorator,
  type SimulateOptions,
  simulate
} from "#internal/testing"
import { compareAndSet, put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { CounterNode } from "../../examples/counter/counter.ts"
import { Bracha } from "../../examples/reliable-broadcast/bracha.ts"
import { recordMarks } from "../../src/base/coverageMark.ts"
import type { Engine } from "../../src/server/engine/engine.ts"
import type { WalEntry } from "../../src/server/engine/types/walRecord.ts"
import { scaleSeeds } from "../support/seeds.ts"
import { findFirstFailure, overrideEngine } from "./mutations.ts"

const guarantees = { totality: true, quorums: true }
const text = "a".repeat(300)
const BRACHA: Omit<SimulateOptions, "seed"> = {
  spec: Bracha.spec,
  nodes: 4,
  byzantine: 1,
  model: "byzantine",
  choices: encodeCalls(Bracha.spec, { broadcast: [{ text }] }),
  faults: "all",
  crash: true,
  callsPerClient: 16,
  guarantees
}
const PAXOS: Omit<SimulateOptions, "seed"> = {
  spec: ReplicatedStore.spec,
  nodes: 3,
  byzantine: 0,
  model: "crash",
  choices: encodeCalls(ReplicatedStore.spec, {
    submit: [put("k", text), compareAndSet("k", text, "w")].map(encodeCommand)
  }),
  faults: "all",
  crash: true,
  callsPerClient: 16,
  guarantees
}

/** This protocol never uses state transfer, which could mask an incomplete checkpoint. */
const COUNTER: Omit<SimulateOptions, "seed"> = {
  ...PAXOS,
  spec: CounterNode.spec,
  choices: encodeCalls(CounterNode.spec, { add: [{ amount: 1 }] }),
  limits: {
    bodyBytesMax: 1_024,
    batchBytesMax: 4_096,
    batchBytesTarget: 1_024,
    fragmentBytes: 512,
    creditBytes: 7_168,
    linkQueueBytesMax: 16_384,
    peerInFlightBytesMax: 2_048,
    logSegmentBytes: 8_192
  }
}

/** Injects a bug that omits all entries of one kind from checkpoints. */
const forgetful = (kind: WalEntry["kind"]): ReplicaDecorator => ({
  engine: (engine: Engine) =>
    overrideEngine(engine, {
      checkpoint: () => ({
        entries: engine.checkpoint().entries.filter((entry) => entry.kind !== kind)
      })
    })
})

describe("checkpoints", () => {
  it.each([
    ["reliable broadcast", BRACHA],
    ["paxos", PAXOS]
  ])("preserve the guarantees of %s across restarts", (_, options) => {
    let [made, read] = [0, 0]
    for (let seed = 1; seed <= scaleSeeds(10); seed++) {
      const marks = recordMarks(() => {
        const run = simulate({ ...options, seed })
        expect(run.failure, `seed ${seed}`).toBeUndefined()
      })
      made += marks.get("node: checkpoint") ?? 0
      read += marks.get("engine: started from a checkpoint") ?? 0
    }
    expect(made).toBeGreaterThan(scaleSeeds(20))
    expect(read).toBeGreaterThan(scaleSeeds(1))
  })

  // The last column is the first seed to try. To save time, it is near a seed that finds the bug.
  it.each<[string, Omit<SimulateOptions, "seed">, ReplicaDecorator, number]>([
    ["answers", BRACHA, forgetful("final"), 19],
    ["sessions", BRACHA, forgetful("session"), 53],
    ["phase messages", BRACHA, forgetful("phase"), 19],
    // src/server/engine/restart.checkpoint.slow.test.ts covers the protocol state.
    ["the application's state", COUNTER, forgetful("installed"), 1]
  ])("fail the simulation when they omit %s", (_, options, decorate, first) => {
    expect(findFirstFailure({ ...options, decorate }, 400, first)?.failure).toBeDefined()
  })
})
