/** The interfaces between the harness and the benchmarks, which registry.ts lists. */

import type { LoadMeasurement, Operation } from "#internal/platform-node"
import type { Sites } from "#internal/testing"

/** How members connect to each other, as in a group file. */
export type TransportKind = "http2" | "tcp" | "unary"
/** The security level of links, as in a group file. */
export type SecurityLevel = "plaintext" | "encrypted"

/** The settings of a run. They must be JSON-serializable, because they are sent to each worker. */
export interface Settings {
  readonly bench: string
  readonly transport: TransportKind
  readonly security: SecurityLevel
  readonly nodes: number
  /** The number of concurrent operations in a closed loop. Ignored if `ratePerSec` is set. */
  readonly inflight: number
  /** The number of operations to start per second in an open loop. Unset in a closed loop. */
  readonly ratePerSec: number | undefined
  readonly seconds: number
  /** The minimum warm-up time. The warm-up is extended until throughput stabilizes. */
  readonly warmupSeconds: number
  readonly payloadBytes: number
  /** The location of the nodes' data directories. */
  readonly logs: "memory" | "disk"
  /** If set, calls go to the leader first, and to the other nodes only after this delay. */
  readonly hedgeMs?: number
  /** The number of clients that share the operations, each with its own connections. */
  readonly clients: number
  /** The fault that is injected after a third of the measurement. */
  readonly fault?: Fault
  /** The emulated WAN and the index of the client's site. By default, no delay is added. */
  readonly sites?: (Sites & { readonly client: number }) | undefined
  /** The value of `--hosts`. By default, all processes run locally. */
  readonly hosts?: string
  /** Whether the nodes run in the simulator's virtual time rather than as processes. */
  readonly isVirtual?: boolean
  /** The interval at which nodes check for overdue requests. Defaults to the protocol's own. */
  readonly timeoutMs?: number
}

/**
 * The data points that are measured in sequence on the same cluster. They differ only in
 * `inflight`, `ratePerSec` or the client's site.
 */
export type Points = readonly [Settings, ...ReadonlyArray<Settings>]

/** `pause` stops the process with SIGSTOP. `byzantine` activates the attack of the benchmark. */
export type Fault = "crash" | "pause" | "byzantine"

/** The settings of a run with several processes. */
export interface ClusterSettings extends Settings {
  /** The `host:port` at which this process reaches each node, in ID order. */
  readonly addresses: ReadonlyArray<string>
  /** A temporary directory that contains the files from `prepare`. */
  readonly directory: string
}

export interface Client {
  readonly operation: Operation
  /** Returns the ID of the current leader. If absent, node 1 is assumed to be the leader. */
  readonly findLeader?: () => Promise<number>
  readonly close: () => Promise<void>
}

interface BenchBase {
  /** A one-line description for `--help`. */
  readonly description: string
  readonly transports: ReadonlyArray<TransportKind>
  /** The supported security levels, with the default first. Defaults to plaintext only. */
  readonly security?: ReadonlyArray<SecurityLevel>
  readonly nodes: number
  readonly inflight: number
  readonly payloadBytes: number
  /** The minimum warm-up time. The default is long enough for V8 to optimize the code. */
  readonly warmupSeconds?: number
  /** The supported faults. A cluster benchmark supports `crash` and `pause` by default. */
  readonly faults?: ReadonlyArray<Fault>
}

/** A benchmark whose nodes and client each run in a separate worker process. */
export interface ClusterBench extends BenchBase {
  readonly kind: "cluster"
  /** Runs in the coordinating process before the nodes start. */
  readonly prepare?: (settings: ClusterSettings) => Promise<void>
  /**
   * Starts node `id` and resolves when it accepts calls. If the node runs outside the worker
   * process, resolves to its process ID so that its resource usage can be measured.
   */
  readonly node: (settings: ClusterSettings, id: number) => Promise<number | void>
  /** Creates the client and resolves when it is ready for load. */
  readonly client: (settings: ClusterSettings) => Promise<Client>
  /** Measures the same workload in virtual time. */
  readonly virtual?: (settings: Settings) => Promise<Measurement>
}

/** A benchmark that runs in the coordinating process and spawns any other processes itself. */
export interface LocalBench extends BenchBase {
  readonly kind: "local"
  /** Whether the benchmark requires `--hosts`, in which case it also accepts `--sites`. */
  readonly needsHosts?: boolean
  /**
   * Measures either the first point or all points. If it measures only the first, the harness calls
   * it again with the remaining points.
   */
  readonly run: (...points: Points) => Promise<Measurement | ReadonlyArray<Measurement>>
}

export type Bench = ClusterBench | LocalBench

/** The result of a run. */
export interface Measurement extends LoadMeasurement {
  /** The CPU time of the client and of all nodes combined during the measurement. */
  readonly cpuUs: { readonly client: number; readonly nodes: number }
  /** The final resident set size per node, or of the process if all nodes share one. */
  readonly rssBytes: number
  /** Whether throughput stabilized during the warm-up. Absent if the warm-up has a fixed length. */
  readonly warm?: boolean
  /** Additional metrics that are specific to the benchmark. */
  readonly extraMetrics?: { readonly [name: string]: number }
}
