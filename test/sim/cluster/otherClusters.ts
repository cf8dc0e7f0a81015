/**
 * Other clusters of the same service, which the simulated cluster must never mistake for itself.
 *
 * Invariants: a replica with an earlier cluster's disk never serves, and a neighbor executes no
 * command that was meant for the simulated cluster.
 */
import { type Cluster, SIZE_MIN } from "./cluster.ts"
import { type AnyService, type Release, SimReplica } from "./replica.ts"

const NEIGHBOR_NUMBER = 99
/** Long enough for an epoch to end under the simulator's limits. */
const EPOCH_END_MS = 8_000

export class OtherClusters {
  /** The only replica of a cluster that runs at another address. */
  neighbor: SimReplica | undefined
  private readonly cluster: Cluster
  private readonly service: AnyService
  /** The stopped replicas of an earlier installation at the cluster's own addresses. */
  private readonly earlier = new Map<SimReplica, Release>()

  constructor(cluster: Cluster, service: AnyService) {
    this.cluster = cluster
    this.service = service
  }

  /** Runs the earlier installation, and keeps its disks. Call it before the cluster starts. */
  async runEarlierInstallation(): Promise<void> {
    const { cluster, earlier } = this
    const { scheduler } = cluster
    const numbers = Array.from({ length: SIZE_MIN }, (_, i) => i + 1)
    const replicas = await this.start(numbers, "earlier replica", ({ process }) => {
      if (earlier.size > 0) scheduler.fail(`${process.name} is serving with a foreign disk`)
    })
    // Its replicas then tell their peers that the first epoch has ended.
    await cluster.replaceDisk(scheduler.random.pick(replicas))
    await scheduler.sleep(EPOCH_END_MS)
    for (const replica of replicas) earlier.set(replica, replica.kill())
  }

  async startNeighbor(): Promise<void> {
    const { scheduler } = this.cluster
    const scheduled = this.service.program.scheduled ?? {}
    ;[this.neighbor] = await this.start([NEIGHBOR_NUMBER], "neighbor", async ({ node }) => {
      for await (const change of node.changes())
        if ("command" in change && !Object.hasOwn(scheduled, change.command))
          scheduler.fail(`another cluster has executed "${change.command}"`)
    })
  }

  /**
   * Starts the earlier replica at a stopped member's address, if there was one.
   * @returns a function that stops it again
   */
  mountEarlierDisk({ address }: SimReplica): Release {
    const replica = [...this.earlier.keys()].find((it) => it.address === address)
    if (replica === undefined) return () => {}
    this.earlier.get(replica)!()
    return () => void this.earlier.set(replica, replica.kill())
  }

  private async start(
    numbers: ReadonlyArray<number>,
    role: string,
    onStarted: Cluster["environment"]["onStarted"]
  ): Promise<ReadonlyArray<SimReplica>> {
    const optionsFor = (replica: SimReplica) => ({
      nodes: replicas.map(({ address }) => address),
      id: replicas.indexOf(replica) + 1,
      dataDir: "/data"
    })
    const environment = { ...this.cluster.environment, optionsFor, onStarted }
    const replicas: ReadonlyArray<SimReplica> = numbers.map(
      (number) => new SimReplica(number, this.service, environment, role)
    )
    for (const replica of replicas) replica.kill()()
    await this.cluster.ready(replicas)
    return replicas
  }
}
