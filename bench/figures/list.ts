/** The figures of docs/evaluation.md, which says what each of them means. */
import type { Result } from "../report.ts"

/** A measure takes a field of the result of a run, times `scale`. */
export interface Measure {
  readonly label: string
  readonly field: keyof Result & string
  readonly scale: number
}
const PER_SECOND: Measure = { label: "throughput (op/s)", field: "opsPerSec", scale: 1 }
const MEDIAN: Measure = { label: "median latency (ms)", field: "p50Us", scale: 1e-3 }
const SLOW: Measure = { label: "99th percentile of latency (ms)", field: "p99Us", scale: 1e-3 }
const MESSAGES: Measure = { label: "messages per operation", field: "messagesPerOp", scale: 1 }
const SLOWEST: Measure = { label: "longest latency (ms)", field: "maxUs", scale: 1e-3 }
const CPU: Measure = {
  label: "CPU of all nodes per operation (µs)",
  field: "cpuUsPerOpNodes",
  scale: 1
}

export interface Figure {
  /** Names its files. */
  readonly name: string
  readonly title: string
  /** An option of `npm run bench`, and its values. */
  readonly x: {
    readonly label: string
    readonly option: string
    readonly values: ReadonlyArray<number | string>
  }
  /** Default: 5. */
  readonly warmupSeconds?: number
  /** Default: 3. */
  readonly seconds?: number
  /** The runs of a point follow each other in one start, because processes need long to warm up. */
  readonly inOneStart?: boolean
  /** In virtual time all runs are equal, so one is enough. */
  readonly isVirtual?: boolean
  /** The picture shows a run over time. */
  readonly overTime?: boolean
  /** A part of the picture for each. */
  readonly measures: ReadonlyArray<Measure>
  /** The arguments of `npm run bench`, by curve. The first curve is compared with the others. */
  readonly curves: { readonly [name: string]: ReadonlyArray<string> }
}

export const FIGURES: ReadonlyArray<Figure> = [
  {
    name: "wan",
    title: "A put from far away",
    x: {
      label: "region of the client",
      option: "site",
      values: ["Ireland", "Frankfurt", "Virginia", "Oregon", "Tokyo"]
    },
    measures: [MEDIAN],
    curves: {
      "nodes tell all": ["paxos", "--nodes=5", "--inflight=1", "--sites=bench/world.json"],
      "nodes tell the leader": [
        "paxos-leader",
        "--nodes=5",
        "--inflight=1",
        "--sites=bench/world.json"
      ]
    }
  },
  {
    name: "ways",
    title: "What all-to-all phases cost on one machine",
    x: { label: "nodes", option: "nodes", values: [3, 5, 7] },
    measures: [PER_SECOND, MEDIAN, CPU],
    curves: { "nodes tell all": ["paxos"], "nodes tell the leader": ["paxos-leader"] }
  },
  {
    name: "puts-nodes",
    title: "More members, also beside etcd",
    inOneStart: true,
    x: { label: "members", option: "nodes", values: [3, 5, 7] },
    measures: [PER_SECOND, MEDIAN, CPU],
    curves: { Quorate: ["paxos", "--transport=tcp"], etcd: ["etcd"] }
  },
  {
    name: "load",
    title: "How long a put takes under a steady load",
    // So few puts run little code, and V8 compiles it late.
    warmupSeconds: 20,
    inOneStart: true,
    x: { label: "puts a second", option: "rate", values: [500, 2000, 4000] },
    measures: [MEDIAN, SLOW],
    curves: { Quorate: ["paxos", "--transport=tcp"], etcd: ["etcd"] }
  },
  {
    name: "calls-nodes",
    title: "A quorum call to more nodes, also beside plain Connect",
    inOneStart: true,
    x: { label: "nodes", option: "nodes", values: [3, 5, 9] },
    measures: [PER_SECOND, CPU],
    curves: {
      Quorate: ["quorum-call", "--transport=tcp"],
      Gorums: ["gorums"],
      "plain Connect": ["unary"]
    }
  },
  {
    name: "forms",
    title: "A phase of Paxos all to all, and as a quorum call",
    x: { label: "calls under way", option: "inflight", values: [1, 64, 256] },
    measures: [PER_SECOND, MEDIAN, CPU],
    curves: {
      "all to all in Quorate": ["simple-paxos", "--transport=tcp"],
      "quorum call in Gorums": ["gorums-paxos"]
    }
  },
  {
    name: "bus",
    title: "An event bus beside NATS JetStream",
    x: { label: "publishes under way", option: "inflight", values: [1, 64, 256] },
    measures: [PER_SECOND, MEDIAN, CPU],
    curves: { Quorate: ["bus", "--transport=tcp"], NATS: ["nats"] }
  },
  {
    name: "bus-disk",
    title: "The same with logs on a disk",
    inOneStart: true,
    x: { label: "publishes under way", option: "inflight", values: [1, 64, 256] },
    measures: [PER_SECOND, MEDIAN],
    curves: {
      Quorate: ["bus", "--transport=tcp", "--logs=disk"],
      NATS: ["nats", "--logs=disk"]
    }
  },
  {
    name: "bus-nodes",
    title: "More members, also beside NATS JetStream",
    inOneStart: true,
    x: { label: "members", option: "nodes", values: [3, 5] },
    measures: [PER_SECOND, MEDIAN, CPU],
    curves: { Quorate: ["bus", "--transport=tcp"], NATS: ["nats"] }
  },
  {
    name: "pbft-bytes",
    title: "Larger values, also beside BFT-SMaRt",
    // Java needs longer than Node.
    warmupSeconds: 20,
    inOneStart: true,
    x: { label: "bytes of a value", option: "payload", values: [0, 1024, 16_384] },
    measures: [PER_SECOND, MEDIAN, CPU],
    curves: { Quorate: ["pbft", "--transport=tcp"], "BFT-SMaRt": ["bftsmart"] }
  },
  {
    name: "faults",
    title: "Puts while the primary fails",
    warmupSeconds: 20,
    seconds: 12,
    overTime: true,
    x: { label: "the primary", option: "fault", values: ["dies", "hangs"] },
    measures: [SLOWEST],
    curves: { Quorate: ["pbft", "--transport=tcp"], "BFT-SMaRt": ["bftsmart"] }
  },
  {
    name: "faults-nodes",
    title: "The primary of seven replicas dies",
    warmupSeconds: 20,
    seconds: 12,
    overTime: true,
    x: { label: "the primary", option: "fault", values: ["dies"] },
    measures: [SLOWEST],
    curves: {
      Quorate: ["pbft", "--transport=tcp", "--nodes=7"],
      "BFT-SMaRt": ["bftsmart", "--nodes=7"]
    }
  },
  {
    name: "pbft-nodes",
    title: "PBFT in larger groups",
    warmupSeconds: 20,
    inOneStart: true,
    x: { label: "nodes", option: "nodes", values: [4, 7, 10] },
    measures: [PER_SECOND, MEDIAN, CPU],
    curves: {
      Quorate: ["pbft", "--transport=tcp", "--inflight=64"],
      "BFT-SMaRt": ["bftsmart", "--inflight=64"],
      "the thesis": ["thesis-pbft", "--inflight=64"]
    }
  },
  {
    name: "pbft-many",
    title: "PBFT among many nodes, in virtual time",
    isVirtual: true,
    warmupSeconds: 0.2,
    seconds: 0.3,
    x: { label: "nodes", option: "nodes", values: [4, 10, 31, 100] },
    measures: [MEDIAN, CPU, MESSAGES],
    curves: { "PBFT with 64 puts under way": ["virtual-pbft", "--inflight=64"] }
  },
  {
    name: "routes",
    title: "A broadcast among many nodes, in virtual time",
    isVirtual: true,
    warmupSeconds: 0.2,
    seconds: 0.3,
    x: { label: "nodes", option: "nodes", values: [4, 16, 31, 100, 300] },
    measures: [MEDIAN, CPU, MESSAGES],
    curves: {
      "all to all": ["virtual-broadcast"],
      "through one node": ["virtual-broadcast", "--fan-out=one"],
      "along a tree": ["virtual-broadcast", "--fan-out=tree"]
    }
  },
  {
    name: "broadcast",
    title: "Reliable broadcast in larger groups",
    // Sixteen nodes share two cores, so V8 compiles their code late.
    warmupSeconds: 30,
    inOneStart: true,
    x: { label: "nodes", option: "nodes", values: [4, 7, 16] },
    measures: [PER_SECOND, CPU],
    curves: { Quorate: ["all-to-all", "--transport=tcp"], floor: ["floor-broadcast"] }
  },
  {
    name: "model",
    title: "Virtual time beside real nodes",
    warmupSeconds: 30,
    inOneStart: true,
    x: { label: "nodes", option: "nodes", values: [4, 16] },
    measures: [CPU],
    curves: {
      "virtual time": ["virtual-broadcast", "--inflight=64", "--warmup=0.2", "--seconds=0.3"],
      "real nodes": ["crash-broadcast", "--transport=tcp"]
    }
  },
  {
    name: "transports",
    title: "What HTTP/2 and streams cost",
    inOneStart: true,
    x: { label: "links between nodes", option: "transport", values: ["tcp", "link", "unary"] },
    measures: [PER_SECOND, CPU],
    curves: { "reliable broadcast among four nodes": ["all-to-all"] }
  },
  {
    name: "protection",
    title: "What proofs of identity and encryption cost",
    inOneStart: true,
    x: {
      label: "protection of links",
      option: "links",
      values: ["plaintext", "encrypted"]
    },
    measures: [PER_SECOND, CPU],
    curves: { "reliable broadcast among four nodes": ["all-to-all", "--transport=tcp"] }
  }
]
