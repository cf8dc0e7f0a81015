/**
 * Comparisons, which are sets of benchmarks that run in alternation. A comparison reports the ratio
 * of its first benchmark to each of the others.
 */
import type { Settings } from "./types.ts"

interface Comparison {
  readonly description: string
  readonly runs: ReadonlyArray<Partial<Settings> & { readonly bench: string }>
}
export const COMPARISONS: { readonly [name: string]: Comparison } = {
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
  "compare-baseline": {
    description: "Paxos puts vs. a hand-written baseline",
    runs: [{ bench: "paxos" }, { bench: "baseline-paxos" }]
  },
  "compare-bftsmart": {
    description: "PBFT puts vs. BFT-SMaRt",
    runs: [{ bench: "pbft" }, { bench: "bftsmart" }]
  },
  "compare-byzantine": {
    description: "Heterogeneous Paxos appends vs. PBFT puts",
    runs: [{ bench: "hetpaxos" }, { bench: "pbft" }]
  }
}

const LOADS = "--inflight=1,64,256,1024"

/** The commands behind the `baselines` table. They must not change Quorate's default settings. */
export const BASELINE_RUNS: ReadonlyArray<ReadonlyArray<string>> = [
  ["compare-etcd", "--logs=disk", LOADS],
  ["compare-etcd", "--logs=disk", "--payload=16384"],
  ["compare-gorums", LOADS]
]
