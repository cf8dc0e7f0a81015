/** Benchmarks that run in turns. The result has the ratios of the first one to each other. */
import type { Settings } from "./types.ts"

interface Comparison {
  readonly about: string
  readonly runs: ReadonlyArray<Partial<Settings> & { readonly bench: string }>
}
const SATURATION = { nodes: 1, inflight: 1024 }
export const COMPARISONS: { readonly [name: string]: Comparison } = {
  compare: {
    about: "a quorum call, beside plain Connect and beside bare HTTP/2",
    runs: [{ bench: "quorum-call" }, { bench: "unary" }, { bench: "raw" }]
  },
  "compare-tcp": {
    about: "a quorum call at a time over links without HTTP/2, beside links with it",
    runs: [
      { bench: "quorum-call", inflight: 1, transport: "tcp" },
      { bench: "quorum-call", inflight: 1 }
    ]
  },
  "compare-etcd": {
    about: "puts to the leader of apps/paxos without HTTP/2, beside puts into etcd, and a baseline",
    runs: [
      { bench: "paxos", transport: "tcp", hedgeMs: 500 },
      { bench: "etcd" },
      { bench: "baseline-paxos" }
    ]
  },
  "compare-idle": {
    about: "the nodes of apps/paxos with nothing to do, beside those of etcd",
    runs: [
      { bench: "idle", transport: "tcp", inflight: 1 },
      { bench: "etcd-idle", inflight: 1 }
    ]
  },
  "compare-gorums": {
    about: "a quorum call over links without HTTP/2, beside one of Gorums, and a baseline",
    runs: [
      { bench: "quorum-call", transport: "tcp" },
      { bench: "gorums" },
      { bench: "baseline-call" }
    ]
  },
  "compare-broadcast": {
    about: "reliable broadcast over links without HTTP/2, beside a baseline",
    runs: [{ bench: "all-to-all", transport: "tcp" }, { bench: "baseline-broadcast" }]
  },
  "compare-bftsmart": {
    about: "puts into apps/pbft over links without HTTP/2, beside BFT-SMaRt, and a baseline",
    runs: [{ bench: "pbft", transport: "tcp" }, { bench: "bftsmart" }, { bench: "baseline-pbft" }]
  },
  "compare-variants": {
    about: "the key-value store with three ways to agree",
    runs: [{ bench: "paxos" }, { bench: "paxos-leader" }, { bench: "paxos-call" }]
  },
  "compare-byzantine": {
    about: "the log of apps/hetpaxos, beside the store of apps/pbft",
    runs: [{ bench: "hetpaxos" }, { bench: "pbft" }]
  },
  "compare-stopped": {
    about: "a quorum call to five nodes, one of which is stopped, beside five healthy ones",
    runs: [
      { bench: "quorum-call", nodes: 5, stopped: 1 },
      { bench: "quorum-call", nodes: 5 }
    ]
  },
  "compare-hedged": {
    about: "a hedged quorum call to five nodes, beside one that goes to all at once",
    runs: [
      { bench: "hedged-call", nodes: 5 },
      { bench: "quorum-call", nodes: 5 }
    ]
  },
  "compare-link": {
    about: "an envelope echoed through a link, beside bare HTTP/2 and beside encrypted links",
    runs: [
      { bench: "link", ...SATURATION },
      { bench: "raw", ...SATURATION },
      { bench: "link", ...SATURATION, security: "encrypted" },
      { bench: "link", ...SATURATION, security: "encrypted" }
    ]
  }
}

/** The rows of `baselines`, which stand for everything: each is a command line. */
export const BASELINE_RUNS: ReadonlyArray<ReadonlyArray<string>> = [
  ...["memory", "disk"].flatMap((logs) =>
    [1, 64, 256].map((inflight) => ["compare-etcd", `--inflight=${inflight}`, `--logs=${logs}`])
  ),
  ["compare-etcd", "--payload=16384"],
  ["compare-etcd", "--inflight=1000", "--clients=1000"],
  ...[1, 64, 1024].map((inflight) => ["compare-gorums", `--inflight=${inflight}`]),
  ["compare-idle"],
  // Last, because most machines lack it.
  ["compare-bftsmart", "--inflight=200"]
]
