/** Defines the figures of docs/project/benchmarks.md, which explains how to interpret them. */
import type { Axis } from "../../apps/benchmark/report/curves.ts"

type Args = ReadonlyArray<string>
export type XValue = number | string

export interface Figure {
  /** The base name of the figure's CSV and SVG files. */
  readonly name: string
  readonly title: string
  /** The `npm run bench` option to vary, and its values. If absent, each curve has one point. */
  readonly x?: {
    readonly label: string
    readonly option: string
    readonly values: ReadonlyArray<XValue>
  }
  /** The result fields to plot, each in its own panel. */
  readonly measures: ReadonlyArray<string | Axis>
  /** If set, the chart plots the first measure against this result field instead of `x`. */
  readonly against?: string
  /** The `npm run bench` arguments that all curves share. */
  readonly args?: Args
  /** Each curve's benchmark and arguments. Names are stored as CSV and must not contain commas. */
  readonly curves: { readonly [name: string]: Args }
  /** The arguments for each network in which to measure. Defaults to one unnamed network. */
  readonly networks?: { readonly [name: string]: Args }
  /** Returns further arguments for a single point. */
  readonly argsAt?: (point: { curve: string; x: XValue }) => Args
  /** Returns false for points that should not be measured. */
  readonly includesPoint?: (point: { network: string; curve: string; x: XValue }) => boolean
  /** The pairs of curves to show as ratios. Defaults to the first curve over each other curve. */
  readonly ratios?: ReadonlyArray<readonly [string, string]>
}

const NODES_CPU = { field: "cpuUsPerOpNodes", label: "Node CPU per operation (µs)" }
const WORLD = "--sites=bench/world.json"
const SITES = ["Ireland", "Frankfurt", "Virginia", "Oregon", "Tokyo"]
const REGION = { label: "Client region", option: "site", values: SITES }
const inflightAxis = (...values: ReadonlyArray<number>) =>
  ({ label: "Operations in flight", option: "inflight", values }) as const

export const VIRTUAL = "Virtual time"
export const DELAYED = "Emulated WAN"
const HOSTS = "Hosts"
const ON_HOSTS = "--hosts=namespaces"
/** A short warm-up suffices, because unoptimized code matters little next to 100 ms delays. */
const WAN_ARGS = [WORLD, "--warmup=1"]
const WAN_NETWORKS = { [VIRTUAL]: [WORLD, "--virtual", "--warmup=3"], [DELAYED]: WAN_ARGS }

export const PROTOCOLS = {
  Paxos: ["paxos"],
  "Leader-based Paxos": ["paxos-leader"],
  PBFT: ["pbft"],
  HotStuff: ["examples/hotstuff/bench.ts"],
  Tendermint: ["examples/tendermint/bench.ts"],
  "Heterogeneous Paxos": ["hetpaxos"]
}
const FIVE_PROTOCOLS = {
  curves: PROTOCOLS,
  ratios: [["Paxos", "Leader-based Paxos"]]
} as const
const FOUR_NODES = ["--nodes=4", "--transport=tcp"]

const STORE = ["paxos", "--transport=tcp"]

/** The settings that the figures about uplinks share. PBFT supports at most 31 nodes. */
const BEHIND_UPLINKS = {
  x: { label: "Nodes", option: "nodes", values: [4, 8, 16, 31, 64] },
  measures: ["opsPerSec", "busiestBytesPerOp", "bytesPerOp"],
  args: ["--virtual", "--sites=bench/uplinks.json"]
}
const UPLINK_BYTES_PER_SEC = 12_500_000
const [COMMAND_BYTES, VALUE_BYTES] = [4096, 65_536]

/**
 * Returns a closed loop that lasts for a few call latencies, because large groups are slow to
 * simulate. The latency is estimated from the copies of a payload that one uplink must carry.
 */
const saturate = (inflight: number, payload: number, copies: number, nodes: number): Args => {
  const seconds = (inflight * payload * copies) / UPLINK_BYTES_PER_SEC
  return [
    `--inflight=${inflight}`,
    `--payload=${payload}`,
    `--warmup=${(seconds).toFixed(3)}`,
    `--seconds=${((nodes > 16 ? 2 : 4) * seconds).toFixed(3)}`
  ]
}

export const FIGURES: ReadonlyArray<Figure> = [
  {
    ...FIVE_PROTOCOLS,
    name: "protocols",
    title: "Latency versus throughput of five protocols in three environments",
    // The highest load comes first, because the first point warms up the processes.
    x: inflightAxis(512, 64, 4),
    measures: ["p50Us", "opsPerSec"],
    against: "opsPerSec",
    args: [...FOUR_NODES, "--seconds=2"],
    networks: {
      ...WAN_NETWORKS,
      [DELAYED]: [WORLD, "--warmup=4"],
      [HOSTS]: [ON_HOSTS, "--warmup=5"]
    }
  },
  {
    ...FIVE_PROTOCOLS,
    name: "protocols-regions",
    title: "Mean latency of five protocols by client region",
    x: REGION,
    // With a rotating leader, the latency distribution is multimodal and its median is unstable.
    measures: ["meanUs"],
    args: [...FOUR_NODES, "--inflight=1", "--seconds=3"],
    networks: WAN_NETWORKS
  },
  {
    ...FIVE_PROTOCOLS,
    name: "protocols-nodes",
    title: "Mean latency of five protocols by group size",
    x: { label: "Nodes", option: "nodes", values: [4, 7, 10, 16, 22, 31] },
    measures: ["meanUs"],
    args: ["--transport=tcp", "--inflight=1", "--seconds=4"],
    networks: WAN_NETWORKS,
    includesPoint: ({ network, curve, x }) =>
      network === VIRTUAL ? Number(x) <= 10 || curve !== "Heterogeneous Paxos" : x === 4 || x === 10
  },
  {
    ...FIVE_PROTOCOLS,
    name: "protocols-faults",
    title: "Maximum latency and throughput of five protocols when node 1 fails",
    x: { label: "Fault on node 1", option: "fault", values: ["crash", "byzantine"] },
    measures: ["maxUs", "opsPerSec"],
    args: [...FOUR_NODES, "--inflight=16", "--seconds=6"],
    networks: WAN_NETWORKS,
    includesPoint: ({ curve, x }) =>
      x === "crash" || !["Paxos", "Leader-based Paxos"].includes(curve)
  },
  {
    ...BEHIND_UPLINKS,
    name: "uplinks",
    title: "Throughput and bytes sent by four BFT protocols behind equal uplinks, in virtual time",
    curves: {
      Mysticeti: ["mysticeti"],
      Simplex: ["simplex"],
      HotStuff: ["hotstuff"],
      PBFT: ["pbft", "--timeout=1000"]
    },
    argsAt: ({ curve, x }) => {
      const nodes = Number(x)
      // Every node of a DAG needs requests for its blocks. A leader needs only enough requests to
      // fill its uplink, and more would queue for longer than the view timeout.
      return curve === "Mysticeti"
        ? saturate(Math.min(384, 64 + 12 * nodes), COMMAND_BYTES, 1, nodes)
        : saturate(Math.min(96, Math.round(1500 / nodes)), COMMAND_BYTES, nodes - 1, nodes)
    },
    includesPoint: ({ curve, x }) => curve !== "PBFT" || Number(x) <= 31
  },
  {
    ...BEHIND_UPLINKS,
    name: "uplinks-broadcast",
    title: "Throughput and bytes sent by AVID and Bracha's broadcast, in virtual time",
    curves: { AVID: ["avid"], Bracha: ["all-to-all"] },
    argsAt: ({ curve, x }) =>
      saturate(2, VALUE_BYTES, curve === "AVID" ? 6 : 2 * (Number(x) - 1), Number(x))
  },
  {
    name: "regions",
    title: "Write latency by client region: Quorate, N²Paxos, classic Paxos and EPaxos",
    x: REGION,
    measures: ["p50Us"],
    args: ["--nodes=5", "--inflight=1", ...WAN_ARGS, "--seconds=3"],
    curves: {
      "Quorate (all-to-all)": ["paxos"],
      "Quorate (leader-based)": ["paxos-leader"],
      "N²Paxos": ["n2paxos", ON_HOSTS],
      "Classic Paxos": ["classic-paxos", ON_HOSTS],
      EPaxos: ["epaxos", ON_HOSTS]
    }
  },

  {
    name: "hotstuff",
    title: "HotStuff throughput: Quorate and relab/hotstuff",
    x: inflightAxis(512, 64),
    measures: ["opsPerSec"],
    args: [ON_HOSTS, "--seconds=2"],
    curves: {
      Quorate: [...PROTOCOLS.HotStuff, "--transport=tcp"],
      "relab/hotstuff": ["relab-hotstuff", "--payload=4"]
    }
  },
  {
    name: "failover",
    title: "Maximum latency after the primary crashes: Quorate and BFT-SMaRt",
    x: { label: "Request timeout (ms)", option: "timeout", values: [500, 2000] },
    measures: ["maxUs"],
    // Timeouts dominate the result, so a short warm-up suffices.
    args: ["--fault=crash", "--inflight=16", "--warmup=1.5", "--seconds=3"],
    curves: { Quorate: ["pbft", "--transport=tcp"], "BFT-SMaRt": ["bftsmart"] }
  },
  {
    name: "pbft-bytes",
    title: "PBFT with 16 KiB values: Quorate and BFT-SMaRt",
    measures: ["opsPerSec", "p50Us", NODES_CPU],
    args: ["--payload=16384"],
    curves: { Quorate: ["pbft", "--transport=tcp"], "BFT-SMaRt": ["bftsmart"] }
  },
  {
    name: "puts-nodes",
    title: "Write throughput and CPU time by cluster size: Quorate and etcd",
    x: { label: "Nodes", option: "nodes", values: [5, 7] },
    measures: ["opsPerSec", NODES_CPU],
    args: ["--seconds=2"],
    curves: { Quorate: [...STORE, "--hedge=500"], etcd: ["etcd"] }
  },
  {
    name: "load",
    title: "Write latency under open-loop load: Quorate and etcd",
    // The highest rate comes first, because V8 would take too long to warm up at a low rate.
    x: { label: "Offered load (ops/s)", option: "rate", values: [4000, 2000, 500] },
    measures: ["p50Us", "p99Us"],
    curves: { Quorate: STORE, etcd: ["etcd"] }
  },
  {
    name: "variants",
    title: "All-to-all and leader-based voting on one machine",
    x: { label: "Nodes", option: "nodes", values: [3, 5, 7] },
    measures: ["opsPerSec", "p50Us", NODES_CPU],
    curves: { "All-to-all voting": ["paxos"], "Leader-based voting": ["paxos-leader"] }
  },
  {
    name: "gorums-paxos",
    title: "One Paxos phase as an all-to-all phase and as a Gorums quorum call",
    x: inflightAxis(1, 64, 256),
    measures: ["opsPerSec", "p50Us", NODES_CPU],
    curves: {
      "Quorate (all-to-all)": ["simple-paxos", "--transport=tcp"],
      "Gorums (quorum call)": ["gorums-paxos"]
    }
  },
  {
    name: "bus",
    title: "Event bus with logs in memory: Quorate and NATS JetStream",
    x: inflightAxis(1, 64, 256),
    measures: ["opsPerSec", "p50Us", NODES_CPU],
    curves: { Quorate: ["bus", "--transport=tcp"], NATS: ["nats"] }
  },
  {
    name: "bus-disk",
    title: "Event bus with logs on disk: Quorate and NATS JetStream",
    x: inflightAxis(64, 1),
    measures: ["opsPerSec", "p50Us"],
    args: ["--logs=disk"],
    curves: { Quorate: ["bus", "--transport=tcp"], NATS: ["nats"] }
  }
]

/** Returns the names of a figure's networks. The default network's name is empty. */
export const listNetworks = ({ networks = { "": [] } }: Figure): ReadonlyArray<string> =>
  Object.keys(networks)

/** Returns the x values at which a curve is measured in a network. */
export const listXValues = (
  { x, includesPoint }: Figure,
  network: string,
  curve: string
): ReadonlyArray<XValue> =>
  (x?.values ?? [""]).filter((x) => includesPoint?.({ network, curve, x }) ?? true)
