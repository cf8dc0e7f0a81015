/**
 * Other clusters of the same service, which the simulated cluster must never mistake for itself.
 *
 * Invariants: a replica with an earlier cluster's disk never serves, and a neighbor executes no
 * call that was meant for the simulated cluster.
 */
import { SIZE_MIN, type SimCluster } from "./cluster.ts"
import { type Release, type SimEnvironment, SimReplica } from "./replica.ts"
import type { SimProcess } from "./scheduler.ts"

const NEIGHBOR_NUMBER = 99
/** Long enough for an epoch to end under the simulator's limits. */
const EPOCH_END_MS = 8_000

export class OtherClusters {
  /** The only replica of a cluster that runs at another address. */
  neighbor: SimReplica | undefined
  private readonly cluster: SimCluster
  /** The stopped replicas of an earlier installation at the cluster's own addresses. */
  private readonly earlier = new Map<SimReplica, Release>()

  constructor(cluster: SimCluster) {
    this.cluster = cluster
  }

  /** Runs the earlier installation, and keeps its disks. Call it before the cluster starts. */
  async runEarlierInstallation(): Promise<void> {
    const { cluster, earlier } = this
    const { scheduler } = cluster
    const numbers = Array.from({ length: SIZE_MIN }, (_, i) => i + 1)
    const fail = ({ name }: SimProcess): void => {
      if (earlier.size > 0) scheduler.fail(`${name} is serving with a foreign disk`)
    }
    const replicas = await this.start(numbers, "earlier replica", {
      onStarted: fail,
      onState: fail
    })
    // Its replicas then tell their peers that the first epoch has ended.
    await cluster.replaceDisk(scheduler.random.pick(replicas))
    await scheduler.sleep(EPOCH_END_MS)
    for (const replica of replicas) earlier.set(replica, replica.kill())
  }

  async startNeighbor(): Promise<void> {
    const { scheduler } = this.cluster
    const onState = () => scheduler.fail("another cluster has executed a call")
    ;[this.neighbor] = await this.start([NEIGHBOR_NUMBER], "neighbor", { onState })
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
    hooks: Pick<SimEnvironment, "onStarted" | "onState">
  ): Promise<ReadonlyArray<SimReplica>> {
    const environment = { ...this.cluster.environment, ...hooks, listNodes: () => replicas }
    const replicas: ReadonlyArray<SimReplica> = numbers.map(
      (number) => new SimReplica(number, environment, role)
    )
    for (const replica of replicas) replica.kill()()
    await this.cluster.bootstrap(replicas)
    await this.cluster.ready(replicas)
    return replicas
  }
}
