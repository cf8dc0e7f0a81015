/**
 * A simulated cluster, and the documented procedures by which an operator changes it.
 *
 * Replicas join by themselves and leave through `quorate-replicated remove`. Each change starts a
 * new epoch.
 */

import { EpochStore, getErrorMessage, mergeEpochs, SimCrypto, SimKeys } from "quorate/internal"
import { broadcastStep } from "../cluster/identity.ts"
import { removeReplicas } from "../cluster/removeReplicas.ts"
import type { StartOptions } from "../startOptions.ts"
import { SimNetwork } from "./network.ts"
import {
  type AnyService,
  type Release,
  type ReplicaProcess,
  type SimEnvironment,
  SimReplica
} from "./replica.ts"
import type { Scheduler } from "./scheduler.ts"

/** The smallest cluster that tolerates one fault. */
export const SIZE_MIN = 3
const SPARE_MACHINES = 2
/** Transient faults last a few seconds, so a wait of this length indicates a liveness bug. */
const LIVENESS_TIMEOUT_MS = 120_000
const REMOVE_RETRY_MS = 500

interface ClusterOptions
  extends Pick<SimEnvironment, "scheduler" | "member" | "guard" | "onStarted" | "findSuccessor"> {
  /** The version that the cluster starts with. */
  readonly service: AnyService
}

export class Cluster {
  readonly scheduler: Scheduler
  readonly network: SimNetwork
  readonly machines: ReadonlyArray<SimReplica>
  /** The replicas that the operator wants to be members. */
  members: ReadonlyArray<SimReplica>
  /** The machines that the operator has taken out of service. */
  private readonly parked = new Map<SimReplica, Release>()
  private readonly groupName: string
  private readonly keys = new SimKeys()

  constructor({ service, ...options }: ClusterOptions) {
    const { scheduler } = options
    this.scheduler = scheduler
    this.network = new SimNetwork(scheduler)
    this.groupName = service.definition.name
    const environment: SimEnvironment = {
      ...options,
      network: this.network,
      keys: this.keys,
      crypto: new SimCrypto(scheduler.random.fork(), this.keys),
      optionsFor: (replica) => this.optionsFor(replica)
    }
    const length = SIZE_MIN + SPARE_MACHINES
    this.machines = Array.from({ length }, (_, i) => new SimReplica(i + 1, service, environment))
    this.members = this.machines.slice(0, SIZE_MIN)
    for (const replica of this.machines) this.parked.set(replica, replica.kill())
  }

  get spares(): ReadonlyArray<SimReplica> {
    return this.machines.filter((replica) => !this.members.includes(replica))
  }
  get running(): ReadonlyArray<ReplicaProcess> {
    return this.members.flatMap(({ running }) => running ?? [])
  }

  /** Waits for a condition that must eventually hold, and fails the run if it does not. */
  async eventually(
    violation: () => string,
    condition: () => boolean | Promise<boolean>
  ): Promise<void> {
    if (!(await this.scheduler.until(condition, LIVENESS_TIMEOUT_MS)))
      this.scheduler.fail(`liveness violation: ${violation()} after ${LIVENESS_TIMEOUT_MS} ms`)
  }

  /** Waits until `start()` has resolved at each of the replicas. */
  async ready(replicas = this.members): Promise<void> {
    for (const replica of replicas)
      await this.eventually(
        () => `${replica.name} is not ready`,
        () => replica.running !== undefined
      )
  }

  /** Returns a machine to service, so that its supervisor (see replica.ts) starts a replica. */
  unpark(replica: SimReplica): void {
    this.parked.get(replica)?.()
    this.parked.delete(replica)
  }
  park(replica: SimReplica, release: Release): void {
    this.parked.set(replica, release)
  }

  /** Adds a spare machine. It still has its data if it was a member before. */
  async add(replica: SimReplica): Promise<void> {
    this.members = [...this.members, replica]
    this.unpark(replica)
    await this.ready([replica])
  }

  /** Restarts a member with an empty disk. */
  async replaceDisk(replica: SimReplica): Promise<void> {
    const release = replica.cutPower()
    replica.files.wipe()
    release()
    await this.ready([replica])
  }

  async remove(replica: SimReplica): Promise<void> {
    this.park(replica, await replica.stop())
    this.members = this.members.filter((member) => member !== replica)
    await this.eventually(
      () => `quorate-replicated remove has not removed ${replica.name}`,
      () => this.tryToRemove(replica)
    )
  }

  /** Waits until every member runs exactly one epoch, which has the intended members. */
  waitUntilSettled(): Promise<void> {
    const wanted = formatAddresses(this.members.map(({ address }) => address))
    const problem = (): string | undefined => {
      for (const replica of this.members) {
        const epochs = this.describeEpochs(replica)
        if (epochs !== wanted)
          return `${replica.name} is running epochs ${epochs} instead of only ${wanted}`
      }
      return undefined
    }
    return this.eventually(
      () => problem()!,
      () => problem() === undefined
    )
  }

  /** Returns the addresses in each epoch that the replica's disk lists as running. */
  private describeEpochs({ files, logDirectory }: SimReplica): string {
    const disk = files.inspect(logDirectory, this.scheduler.driver)
    const store = EpochStore.open(disk, this.groupName)
    if (!(store instanceof EpochStore)) return `(${store.reason})`
    return store.live.map(({ group }) => formatAddresses(group.addresses.values())).join(" ")
  }

  private async tryToRemove({ address }: SimReplica): Promise<boolean> {
    const { scheduler, network } = this
    const control = network.controlPlane({ process: scheduler.driver, address: "operator" })
    const remaining = this.members.map((member) => member.address)
    const responses = await broadcastStep(remaining, { case: undefined }, control)
    const active = mergeEpochs(responses).findLast(({ state }) => state === "active")
    const addresses = active?.group.nodes.map((node) => node.address) ?? [...remaining, address]
    // An earlier attempt may have taken effect although it reported an error.
    if (!addresses.includes(address)) return true
    try {
      await removeReplicas(addresses, [address], control)
      return true
    } catch (error) {
      scheduler.trace(`quorate-replicated remove: ${getErrorMessage(error)}`)
      await scheduler.sleep(REMOVE_RETRY_MS)
      return false
    }
  }

  private optionsFor(replica: SimReplica): StartOptions {
    const nodes = [...new Set([...this.members, replica])].map(({ address }) => address)
    return { nodes, id: nodes.indexOf(replica.address) + 1, dataDir: "/data" }
  }
}

const formatAddresses = (addresses: Iterable<string>): string =>
  `[${[...addresses].sort().join(", ")}]`
