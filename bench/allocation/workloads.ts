/** The workloads of the allocation benchmark, and their budgets. */
import { join } from "node:path"
import { findFreeAddresses } from "../../apps/benchmark/host/freePorts.ts"
import { readCommand } from "../harness/options.ts"
import type { ClusterBench } from "../harness/types.ts"
import type { HeapTraffic } from "./heapTraffic.ts"

interface Workload {
  /** Starts all nodes and the client in this process, and returns the operation to measure. */
  readonly start: (directory: string) => Promise<() => Promise<unknown>>
  /** The number of operations that start together. The next wave starts when all have completed. */
  readonly waveSize: number
  /** The number of measured waves. The warm-up runs the same number. */
  readonly waves: number
  /** The maximum bytes per operation, summed over all nodes and the client. */
  readonly budget: HeapTraffic
}

/** @param args the arguments of `npm run bench` that select a cluster benchmark */
const startBench =
  (...args: ReadonlyArray<string>): Workload["start"] =>
  async (directory) => {
    const run = (await readCommand(args))!.runs[0]!
    const bench = run.bench as ClusterBench
    const addresses = await findFreeAddresses(bench.nodes)
    const settings = { ...run.points[0], addresses, directory }
    await bench.prepare?.(settings)
    await Promise.all(addresses.map((_, i) => bench.node(settings, i + 1)))
    const { operation } = await bench.client(settings)
    return () =>
      new Promise<void>((resolve, reject) =>
        operation((failed) => (failed ? reject(new Error(`a ${args[0]} call failed`)) : resolve()))
      )
  }

/** Starts three replicas of a service, which take turns calling a command that updates a table. */
const startService: Workload["start"] = async (directory) => {
  const { replicated, Table } = await import("quorate-replicated")
  const service = replicated({
    name: "scores",
    state: () => ({ players: new Table<{ score: number }>() }),
    commands: {
      set: (state, score: number) => void state.players.set(`${score % 1000}`, { score })
    }
  })
  const nodes = await findFreeAddresses(3)
  const replicas = await Promise.all(
    [1, 2, 3].map((id) => service.start({ nodes, id, dataDir: join(directory, `${id}`) }))
  )
  let calls = 0
  return () => replicas[++calls % replicas.length]!.commands.set(calls)
}

export const WORKLOADS: { readonly [name: string]: Workload } = {
  "quorum-call": {
    start: startBench("quorum-call"),
    waveSize: 64,
    waves: 200,
    budget: { allocated: 22_000, promoted: 200, external: 1_200 }
  },
  put: {
    start: startBench("paxos"),
    waveSize: 64,
    waves: 150,
    budget: { allocated: 37_000, promoted: 2_100, external: 2_000 }
  },
  "large-put": {
    start: startBench("paxos", "--payload=16384"),
    waveSize: 64,
    waves: 50,
    budget: { allocated: 125_000, promoted: 59_000, external: 320_000 }
  },
  pbft: {
    start: startBench("pbft", "--timeout=5000"),
    waveSize: 200,
    waves: 30,
    budget: { allocated: 104_000, promoted: 23_000, external: 26_000 }
  },
  hotstuff: {
    start: startBench("hotstuff"),
    waveSize: 200,
    waves: 30,
    budget: { allocated: 84_000, promoted: 13_500, external: 27_000 }
  },
  service: {
    start: startService,
    waveSize: 60,
    waves: 100,
    budget: { allocated: 77_000, promoted: 5_200, external: 3_800 }
  }
}
