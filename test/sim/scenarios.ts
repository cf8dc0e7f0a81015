/** The base scenarios that `npm run tool -- crash-points` replays with a crash at every step. */

import { put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand } from "../../apps/paxos/kv/replicatedStore.ts"
import { encodeCalls, type SimulateOptions } from "../../src/testing/internal.ts"
import { makeFaultFreeRun, PROTOCOLS } from "./protocols.ts"

/** Minimal limits, which make a node write a checkpoint every few calls. */
const SMALL_LIMITS = {
  bodyBytesMax: 512,
  batchBytesMax: 2048,
  batchBytesTarget: 512,
  fragmentBytes: 256,
  creditBytes: 3584,
  linkQueueBytesMax: 8192,
  peerInFlightBytesMax: 1024,
  logSegmentBytes: 4096
} as const
const text = "a".repeat(200)
const puts = encodeCalls(PROTOCOLS["paxos"]!.spec, {
  submit: [encodeCommand(put("k", text))]
})
/** Each put uses a different key, so that the state grows. */
const manyPuts = encodeCalls(PROTOCOLS["paxos"]!.spec, {
  submit: Array.from({ length: 20 }, (_, i) => encodeCommand(put(`k${i}`, text)))
})
const FETCH_LIMITS = {
  fetchBytesMax: 16_384,
  fetchChunkBytes: 128,
  fetchRangeBytes: 256,
  fetchRequestsMax: 2,
  fetchBytesPerSecond: 20_000,
  fetchTimeoutMs: 500,
  fetchStallMs: 2_000
} as const

type Scenario = (seed: number) => SimulateOptions

export const SCENARIOS: { readonly [name: string]: Scenario } = {
  ...Object.fromEntries(
    Object.keys(PROTOCOLS).map((name): [string, Scenario] => [
      name,
      (seed) => makeFaultFreeRun(name, seed)
    ])
  ),
  /** Each node writes checkpoints and deletes WAL segments, and must recover from what remains. */
  "reliable-broadcast checkpoints": (seed) => ({
    ...makeFaultFreeRun("reliable-broadcast", seed),
    limits: SMALL_LIMITS,
    callsPerClient: 10,
    choices: encodeCalls(PROTOCOLS["reliable-broadcast"]!.spec, { broadcast: [{ text }] })
  }),
  "paxos checkpoints": (seed) => ({
    ...makeFaultFreeRun("paxos", seed),
    limits: SMALL_LIMITS,
    callsPerClient: 8,
    choices: puts
  }),
  /** Four clients compete for two sessions per node, so nodes must evict client sessions. */
  evictions: (seed) => ({
    ...makeFaultFreeRun("reliable-broadcast", seed),
    // Totality means that all correct nodes finish a call if one does. It does not hold here,
    // because a node that has evicted a session no longer takes part in that session's calls.
    guarantees: { totality: false, quorums: true },
    clients: 4,
    callsPerClient: 1,
    limits: { sessionsMax: 2, sessionEvictAgeMs: 50 }
  }),
  /** Node 1 crashes while calls arrive, another node takes over its slots, and node 1 restarts. */
  "leader change": (seed) => ({
    ...makeFaultFreeRun("counter", seed),
    script: ({ world, nodes }) => {
      world.time.after(150, () => nodes[0]!.crash())
      world.time.after(3_500, () => nodes[0]!.boot())
    }
  }),
  /**
   * Node 3 is partitioned until the other nodes have truncated the messages that it missed, which
   * forces a state transfer. Node 2 is then partitioned, so that the quorum depends on node 3.
   */
  "state transfer": (seed) => ({
    ...makeFaultFreeRun("paxos", seed),
    limits: { ...SMALL_LIMITS, sentLogBytesMax: 2048 },
    callsPerClient: 10,
    behavior: { openMax: 1, gapMsMax: 600 },
    choices: puts,
    scriptMs: 5_000,
    script: ({ world: { time, network }, nodes }) => {
      const isolate = (isolated: number, ms: number): void => {
        for (const { node } of nodes) if (node !== isolated) network.cut(node, isolated, ms)
      }
      time.after(150, () => isolate(3, 3_350))
      time.after(3_600, () => isolate(2, 1_000))
    }
  }),
  /** A state transfer whose snapshot spans several messages and is fetched from both peers. */
  "large state": (seed) => ({
    ...makeFaultFreeRun("paxos", seed),
    limits: { ...SMALL_LIMITS, ...FETCH_LIMITS, sentLogBytesMax: 2048 },
    callsPerClient: 20,
    behavior: { openMax: 1, gapMsMax: 300 },
    choices: manyPuts,
    scriptMs: 6_500,
    script: ({ world: { time, network }, nodes }) => {
      const isolate = (isolated: number, ms: number): void => {
        for (const { node } of nodes) if (node !== isolated) network.cut(node, isolated, ms)
      }
      time.after(150, () => isolate(3, 3_350))
      time.after(5_500, () => isolate(2, 1_000))
    }
  }),
  /**
   * A crashed node loses all state. It must stay out of the calls of client sessions from before
   * the crash, because it could contradict votes that it has forgotten.
   */
  "non-durable": (seed) => ({ ...makeFaultFreeRun("reliable-broadcast", seed), durable: false })
}
