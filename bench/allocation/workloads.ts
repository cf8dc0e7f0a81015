/** The workloads of the allocation benchmark, and their budgets. */
import type { System } from "quorate/bench"
import type { ProtocolSystem } from "../harness/experiment.ts"
import { buildGroup } from "../harness/group.ts"
import { findFreeAddresses } from "../harness/host/freePorts.ts"
import { connectClients, startNode } from "../harness/host/protocolSystem.ts"
import { getTuning } from "../harness/plan.ts"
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

/** @param load imports the system, so that a process loads only the workload that it measures */
const startSystem =
  (load: () => Promise<System>, nodes: number, payloadBytes = 16): Workload["start"] =>
  async (directory) => {
    const system = (await load()) as ProtocolSystem
    // The nodes share one thread, which must not make them suspect their leader.
    const tuning = getTuning({ timeoutMs: 10_000, deadlineMs: 30_000 })
    const point = { system: "", nodes, payloadBytes, fault: "none", ...tuning } as const
    const { config, secrets } = await buildGroup(system, point)
    const addresses = await findFreeAddresses(nodes)
    const placement = { ...point, addresses, peerAddresses: [], directory }
    await Promise.all(
      secrets.map((secrets, i) =>
        startNode(
          system,
          { ...placement, id: i + 1, listen: addresses[i]!, peerListen: "" },
          { config, secrets, mayAttack: false }
        )
      )
    )
    const operation = await connectClients(system, placement, config, true)
    return () =>
      new Promise<void>((resolve, reject) =>
        operation((failed) => (failed ? reject(new Error("a call failed")) : resolve()), 0)
      )
  }

const loadConsensus = () => import("../workloads/consensus.ts")
const loadPaxos = async () => (await import("../workloads/paxos.ts")).paxos

export const WORKLOADS: { readonly [name: string]: Workload } = {
  "quorum-call": {
    start: startSystem(async () => (await import("../workloads/quorumCall.ts")).quorumCall, 3),
    waveSize: 64,
    waves: 200,
    budget: { allocated: 22_000, promoted: 200, external: 1_200 }
  },
  put: {
    start: startSystem(loadPaxos, 3),
    waveSize: 64,
    waves: 150,
    budget: { allocated: 36_000, promoted: 2_100, external: 2_000 }
  },
  "large-put": {
    start: startSystem(loadPaxos, 3, 16_384),
    waveSize: 64,
    waves: 50,
    budget: { allocated: 125_000, promoted: 59_000, external: 320_000 }
  },
  pbft: {
    start: startSystem(async () => (await loadConsensus()).pbftStore, 4),
    waveSize: 200,
    waves: 30,
    budget: { allocated: 104_000, promoted: 23_000, external: 26_000 }
  },
  hotstuff: {
    start: startSystem(async () => (await loadConsensus()).consensus.hotstuff, 4),
    waveSize: 200,
    waves: 30,
    budget: { allocated: 84_000, promoted: 13_500, external: 27_000 }
  }
}
