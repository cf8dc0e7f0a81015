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
    description: "Paxos puts to the leader over TCP vs. etcd and a hand-written baseline",
    runs: [
      { bench: "paxos", transport: "tcp", hedgeMs: 500 },
      { bench: "etcd" },
      { bench: "baseline-paxos" }
    ]
  },
  "compare-idle": {
    description: "CPU and memory of idle Paxos nodes vs. idle etcd members",
    runs: [
      { bench: "idle", transport: "tcp", inflight: 1 },
      { bench: "etcd-idle", inflight: 1 }
    ]
  },
  "compare-gorums": {
    description: "Quorum calls over TCP vs. Gorums and a hand-written baseline",
    runs: [
      { bench: "quorum-call", transport: "tcp" },
      { bench: "gorums" },
      { bench: "baseline-call" }
    ]
  },
  "compare-broadcast": {
    description: "Reliable broadcast over TCP vs. a hand-written baseline",
    runs: [{ bench: "all-to-all", transport: "tcp" }, { bench: "baseline-broadcast" }]
  },
  "compare-bftsmart": {
    description: "PBFT puts over TCP vs. BFT-SMaRt and a hand-written baseline",
    runs: [{ bench: "pbft", transport: "tcp" }, { bench: "bftsmart" }, { bench: "baseline-pbft" }]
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

/** The command line for each row of the `baselines` summary table. */
export const BASELINE_RUNS: ReadonlyArray<ReadonlyArray<string>> = [
  ...["memory", "disk"].flatMap((logs) =>
    [1, 64, 256].map((inflight) => ["compare-etcd", `--inflight=${inflight}`, `--logs=${logs}`])
  ),
  ["compare-etcd", "--payload=16384"],
  ["compare-etcd", "--inflight=1000", "--clients=1000"],
  ...[1, 64, 1024].map((inflight) => ["compare-gorums", `--inflight=${inflight}`]),
  ["compare-idle"],
  // This row comes last, because it fails on machines that do not have BFT-SMaRt installed.
  ["compare-bftsmart", "--inflight=200"]
]
