/** Runs without faults. `npm run sim:crashes` repeats them with a crash at every step. */
import { choicesOf, type SimulateOptions } from "quorate/testing"
import { put } from "../../apps/paxos/kv/commands.ts"
import { requestOf } from "../../apps/paxos/kv/replicatedStore.ts"
import { calmOf, PROTOCOLS } from "./protocols.ts"

/** The smallest limits: a node writes a checkpoint every few calls. */
const SMALL = {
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
const puts = choicesOf(PROTOCOLS["paxos"]!.spec, {
  submit: [requestOf(put("k", text))]
})
/** A key of its own for each, so that the state grows. */
const manyPuts = choicesOf(PROTOCOLS["paxos"]!.spec, {
  submit: Array.from({ length: 20 }, (_, i) => requestOf(put(`k${i}`, text)))
})
const FETCHES = {
  fetchBytesMax: 16_384,
  fetchChunkBytes: 128,
  fetchRangeBytes: 256,
  fetchAsksMax: 2,
  fetchBytesPerSecond: 20_000,
  fetchTimeoutMs: 500,
  fetchStallMs: 2_000
} as const

type Scenario = (seed: number) => SimulateOptions

export const SCENARIOS: { readonly [name: string]: Scenario } = {
  ...Object.fromEntries(
    Object.keys(PROTOCOLS).map((name): [string, Scenario] => [name, (seed) => calmOf(name, seed)])
  ),
  /** Each node writes checkpoints, deletes segments, and boots from what is left. */
  "checkpoints of reliable-broadcast": (seed) => ({
    ...calmOf("reliable-broadcast", seed),
    limits: SMALL,
    callsPerClient: 6,
    choices: choicesOf(PROTOCOLS["reliable-broadcast"]!.spec, { broadcast: [{ text }] })
  }),
  "checkpoints of paxos": (seed) => ({
    ...calmOf("paxos", seed),
    limits: SMALL,
    callsPerClient: 8,
    choices: puts
  }),
  /** Nodes have room for two sessions, and four clients come. */
  evictions: (seed) => ({
    ...calmOf("reliable-broadcast", seed),
    // Totality is promised of sessions that are open everywhere.
    promises: { totality: false, quorums: true },
    clients: 4,
    callsPerClient: 1,
    limits: { sessionsMax: 2, sessionEvictAgeMs: 50 }
  }),
  /** Node 1 is down while calls come. Another node takes over its slots, and node 1 comes back. */
  "leader change": (seed) => ({
    ...calmOf("counter", seed),
    script: ({ world, nodes }) => {
      world.time.after(150, () => nodes[0]!.crash())
      world.time.after(3_500, () => nodes[0]!.boot())
    }
  }),
  /**
   * Node 3 is cut off until the others have truncated the messages that it missed. It fetches their
   * state. Then node 2 is cut off, so that the group needs node 3.
   */
  "state transfer": (seed) => ({
    ...calmOf("paxos", seed),
    limits: { ...SMALL, sentLogBytesMax: 2048 },
    callsPerClient: 10,
    habits: { openMax: 1, gapMsMax: 600 },
    choices: puts,
    scriptMs: 5_000,
    script: ({ world: { time, network }, nodes }) => {
      const apart = (away: number, ms: number): void => {
        for (const { node } of nodes) if (node !== away) network.cut(node, away, ms)
      }
      time.after(150, () => apart(3, 3_350))
      time.after(3_600, () => apart(2, 1_000))
    }
  }),
  /** The same with a state of several messages, which node 3 fetches from both others. */
  "large state": (seed) => ({
    ...calmOf("paxos", seed),
    limits: { ...SMALL, ...FETCHES, sentLogBytesMax: 2048 },
    callsPerClient: 20,
    habits: { openMax: 1, gapMsMax: 300 },
    choices: manyPuts,
    scriptMs: 6_500,
    script: ({ world: { time, network }, nodes }) => {
      const apart = (away: number, ms: number): void => {
        for (const { node } of nodes) if (node !== away) network.cut(node, away, ms)
      }
      time.after(150, () => apart(3, 3_350))
      time.after(5_500, () => apart(2, 1_000))
    }
  }),
  /** A crashed node forgets everything, and takes no part in sessions that it may have known. */
  "without disks": (seed) => ({ ...calmOf("reliable-broadcast", seed), durable: false })
}
