/**
 * Comparisons, which are sets of benchmarks that run in alternation. A comparison reports the ratio
 * of its first benchmark to each of the others.
 */
import type { Settings } from "./types.ts"

interface Comparison {
  readonly description: string
  readonly runs: ReadonlyArray<Partial<Settings> & { readonly bench: string }>
}
const SATURATION = { nodes: 1, inflight: 1024 }
export const COMPARISONS: { readonly [name: string]: Comparison } = {
  compare: {
    description: "Quorum calls vs. standard Connect and bare HTTP/2",
    runs: [{ bench: "quorum-call" }, { bench: "unary" }, { bench: "raw" }]
  },
  "compare-tcp": {
    description: "Sequential quorum calls over TCP vs. HTTP/2",
    runs: [
      { bench: "quorum-call", inflight: 1, transport: "tcp" },
      { bench: "quorum-call", inflight: 1 }
    ]
  },
  "compare-etcd": {
    description: "Paxos puts vs. etcd",
    runs: [{ bench: "paxos" }, { bench: "etcd" }]
  },
  "compare-idle": {
    description: "CPU and memory of idle Paxos nodes vs. idle etcd members",
    runs: [
      { bench: "idle", inflight: 1 },
      { bench: "etcd-idle", inflight: 1 }
    ]
  },
  "compare-gorums": {
    description: "Quorum calls vs. Gorums",
    runs: [{ bench: "quorum-call" }, { bench: "gorums" }]
  },
  "compare-broadcast": {
    description: "Reliable broadcast vs. a hand-written baseline",
    runs: [{ bench: "all-to-all" }, { bench: "baseline-broadcast" }]
  },
  "compare-bftsmart": {
    description: "PBFT puts vs. BFT-SMaRt",
    runs: [{ bench: "pbft" }, { bench: "bftsmart" }]
  },
  "compare-variants": {
    description: "Paxos with all-to-all voting vs. leader-based voting and no batching",
    runs: [{ bench: "paxos" }, { bench: "paxos-leader" }, { bench: "paxos-call" }]
  },
  "compare-byzantine": {
    description: "Heterogeneous Paxos appends vs. PBFT puts",
    runs: [{ bench: "hetpaxos" }, { bench: "pbft" }]
  },
  "compare-stopped": {
    description: "Quorum calls to five nodes with one paused vs. five healthy nodes",
    runs: [
      { bench: "quorum-call", nodes: 5, stopped: 1 },
      { bench: "quorum-call", nodes: 5 }
    ]
  },
  "compare-hedged": {
    description: "Hedged quorum calls to five nodes vs. calling all five at once",
    runs: [
      { bench: "hedged-call", nodes: 5 },
      { bench: "quorum-call", nodes: 5 }
    ]
  },
  "compare-link": {
    description: "Echo over a plaintext link vs. bare HTTP/2 and an encrypted link",
    runs: [
      { bench: "link", ...SATURATION },
      { bench: "raw", ...SATURATION },
      { bench: "link", ...SATURATION, security: "encrypted" }
    ]
  }
}

const LOADS = "--inflight=1,64,256,1024"

/** The commands behind the `baselines` table. They must not change Quorate's default settings. */
export const BASELINE_RUNS: ReadonlyArray<ReadonlyArray<string>> = [
  ["compare-etcd", "--logs=disk", LOADS],
  ["compare-etcd", "--logs=disk", "--payload=16384"],
  ["compare-gorums", LOADS]
]
