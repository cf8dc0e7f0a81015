/** The registry that collects the metrics of a process. */
import { ClientMetrics } from "./clientMetrics.ts"
import { type Metric, mergeMetrics } from "./metrics.ts"

/**
 * A node that runs in this process. During a membership change, the process runs one node for the
 * old membership and another for the new membership, and both have the same name.
 */
export interface RunningNode {
  /** The node's name, for status messages. */
  readonly name: string
  /** Returns true if the node can reach a quorum and has caught up with it. */
  readonly isReady: () => boolean
  /** Describes the progress of the node's startup. Absent once the node has started. */
  readonly startupStatus?: () => string
  /** The node's group as plain data, without secrets. `nodes` contains each member's address. */
  readonly config: { readonly nodes: { readonly [id: string]: string } }
}

/**
 * A registry for the metrics of a process. Nodes and clients register themselves while they run,
 * and values are collected on demand. Enable it with `Telemetry.layerMetrics`.
 */
export class Metrics {
  private readonly sources = new Set<() => ReadonlyArray<Metric>>()
  /** The nodes that are currently registered, which readiness checks inspect. */
  readonly nodes = new Set<RunningNode>()

  /**
   * Registers a source of metrics, which {@link read} calls on each collection.
   *
   * @param node a node to include in readiness checks
   * @returns a function that unregisters the source and the node
   */
  add(source: () => ReadonlyArray<Metric>, node?: RunningNode): () => void {
    this.sources.add(source)
    if (node !== undefined) this.nodes.add(node)
    return () => {
      this.sources.delete(source)
      if (node !== undefined) this.nodes.delete(node)
    }
  }

  /**
   * Creates a client's counters. Clients obtain them here, so that a bundler can omit them from a
   * program that has no registry.
   * @internal
   */
  makeClientMetrics(nowMs: () => number): ClientMetrics {
    return new ClientMetrics(nowMs)
  }

  /**
   * Returns the reason why the process is not ready to serve calls, or `undefined` if it is ready.
   */
  getNotReadyReason(): string | undefined {
    if (this.nodes.size === 0) return "no node is running in this process yet"
    for (const { name, startupStatus } of this.nodes)
      if (startupStatus !== undefined) return `${name} ${startupStatus()}`
    const byName = Map.groupBy(this.nodes, ({ name }) => name)
    const [unready] = [...byName].find(([, all]) => !all.some((it) => it.isReady())) ?? []
    return unready && `${unready} cannot reach a quorum or is catching up`
  }

  /**
   * Collects the current metrics from all sources, sorted by name. Samples with the same name and
   * labels are summed, except for timestamps, of which the earliest is kept.
   */
  read(): ReadonlyArray<Metric> {
    return mergeMetrics([...this.sources].flatMap((source) => source()))
  }
}
