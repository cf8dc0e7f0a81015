/**
 * Samples the memory and the table sizes of the soak test's processes. A table is any internal
 * collection, such as the pending calls, whose size a process reports as a metric.
 */
import { LIMITS } from "../../../src/base/limits.ts"
import {
  computeBounds,
  findExceededBound,
  toGroupShape
} from "../../../src/testing/invariants/checkBounds.ts"
import type { Report } from "../core/report.ts"
import { STALL_MS } from "../core/run.ts"
import type { Worker } from "../core/worker.ts"
import { assessGrowth, formatVerdict, type MemoryUsage, measureMemory } from "./memory.ts"
import { DeliveryTracker, makeSoakProtocol } from "./protocol.ts"
import type { Api, Sample, Status } from "./worker.ts"

export type SoakWorker = Worker<Api, Status>

const HEAP_GROWTH = { share: 0.1, leastMiB: 4 }
/** RSS grows in steps, so this looser bound only detects leaks outside the heap. */
const RSS_GROWTH = { share: 0.4, leastMiB: 96 }

export class Monitor {
  /** The client, followed by the nodes. */
  readonly workers: ReadonlyArray<SoakWorker>
  private readonly bounds: ReturnType<typeof computeBounds>
  private readonly memory: Record<string, Array<MemoryUsage>> = {}
  /** The largest size of each table on any node. */
  private readonly peaks: Record<string, number>

  constructor(client: SoakWorker, nodes: ReadonlyArray<SoakWorker>) {
    this.workers = [client, ...nodes]
    const { spec } = makeSoakProtocol(new DeliveryTracker(0))
    this.bounds = computeBounds(LIMITS, toGroupShape(spec, nodes.length))
    this.peaks = Object.fromEntries(Object.keys(this.bounds).map((table) => [table, 0]))
  }

  /** Returns a sample of each worker, and updates the peak table sizes. */
  async sample(): Promise<ReadonlyArray<Sample>> {
    const samples = this.workers.map(async (worker) => {
      const sample = await worker.call(STALL_MS, "sample")
      if (sample === undefined) throw new Error(`timed out waiting for a sample of ${worker.name}`)
      for (const [table, size] of Object.entries(worker.id === 0 ? {} : sample.tables))
        this.peaks[table] = Math.max(size, this.peaks[table] ?? 0)
      return sample
    })
    return Promise.all(samples)
  }

  /** Records the memory of the workers, and of this process, which runs the proxies. */
  async recordMemory(): Promise<void> {
    const record = (name: string, usage: MemoryUsage): void => {
      this.memory[name] = [...(this.memory[name] ?? []), usage]
    }
    record("proxies", measureMemory())
    for (const [i, { memory }] of (await this.sample()).entries())
      record(this.workers[i]!.name, memory)
  }

  addTo(report: Report): void {
    const memory = Object.entries(this.memory).flatMap(([name, usages]) => {
      const [heap, rss] = [usages.map((it) => it.heapBytes), usages.map((it) => it.rssBytes)]
      return [
        assessGrowth(`${name} heap`, heap, HEAP_GROWTH),
        assessGrowth(`${name} rss`, rss, RSS_GROWTH)
      ]
    })
    const tables = Object.entries(this.bounds).map(([name, limit]) => {
      return { name, peak: this.peaks[name]!, limit }
    })
    report.addDetails(
      { memory, tables },
      ...memory.map(formatVerdict),
      ...tables.map(({ name, peak, limit }) => `table ${name}: peak ${peak}, limit ${limit}`)
    )
    report.check("memory is flat", memory.filter(({ flat }) => !flat).map(formatVerdict))
    report.check("tables are within their limits", [findExceededBound(this.peaks, this.bounds)])
  }
}
