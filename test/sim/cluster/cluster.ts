/**
 * A simulated cluster, and the documented procedures by which an operator changes it.
 *
 * Replicas join by themselves and leave through `quorate remove`. Each change starts a new epoch.
 */

import { writeMember } from "../../../cli/recoverMember.ts"
import { getErrorMessage } from "../../../src/base/errorMessage.ts"
import {
  bootstrapCluster,
  type Endpoints,
  removeMembers
} from "../../../src/platform-node/cluster/operator.ts"
import { EpochStore } from "../../../src/runtime/host/epochStore.ts"
import { listLogs } from "../../../src/server/membership/membership.ts"
import { SimKeys } from "../../../src/testing/simulator/network/simKeys.ts"
import { SimNetwork } from "./network.ts"
import { type Release, type SimEnvironment, SimReplica } from "./replica.ts"
import type { Scheduler } from "./scheduler.ts"
import { DEFINITION } from "./workload.ts"

/** The smallest cluster that tolerates one fault. */
export const SIZE_MIN = 3
const SPARE_MACHINES = 2
/** Transient faults last a few seconds, so a wait of this length indicates a liveness bug. */
const LIVENESS_TIMEOUT_MS = 120_000
const PATIENCE = { timeoutMs: LIVENESS_TIMEOUT_MS }

export class SimCluster {
  readonly scheduler: Scheduler
  readonly network: SimNetwork
  readonly machines: ReadonlyArray<SimReplica>
  /** The replicas that the operator wants to be members. */
  members: ReadonlyArray<SimReplica>
  /** The machines that the operator has taken out of service. */
  private readonly parked = new Map<SimReplica, Release>()
  readonly environment: SimEnvironment

  constructor(options: Pick<SimEnvironment, "scheduler" | "member" | "onState">) {
    const { scheduler } = options
    this.scheduler = scheduler
    this.network = new SimNetwork(scheduler)
    const keys = new SimKeys()
    const environment: SimEnvironment = {
      ...options,
      network: this.network,
      keys,
      listNodes: (replica) => [...new Set([...this.members, replica])]
    }
    this.environment = environment
    const length = SIZE_MIN + SPARE_MACHINES
    this.machines = Array.from({ length }, (_, i) => new SimReplica(i + 1, environment))
    this.members = this.machines.slice(0, SIZE_MIN)
    for (const replica of this.machines) this.parked.set(replica, replica.kill())
  }

  get spares(): ReadonlyArray<SimReplica> {
    return this.machines.filter((replica) => !this.members.includes(replica))
  }

  /** Waits for a condition that must eventually hold, and fails the run if it does not. */
  async eventually(
    violation: () => string,
    condition: () => boolean | Promise<boolean>
  ): Promise<void> {
    if (!(await this.scheduler.until(condition, LIVENESS_TIMEOUT_MS)))
      this.scheduler.fail(`liveness violation: ${violation()} after ${LIVENESS_TIMEOUT_MS} ms`)
  }

  /** Waits until each of the replicas has started. */
  async ready(replicas = this.members): Promise<void> {
    for (const replica of replicas)
      await this.eventually(
        () => `${replica.name} is not ready`,
        () => replica.isReady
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

  /** Runs `quorate bootstrap`. */
  async bootstrap(replicas = this.members): Promise<void> {
    await bootstrapCluster(this.toEndpoints(replicas), PATIENCE).catch((error) =>
      this.scheduler.fail(`liveness violation: the bootstrap failed: ${getErrorMessage(error)}`)
    )
  }

  async add(replica: SimReplica): Promise<void> {
    this.members = [...this.members, replica]
    this.unpark(replica)
    await this.ready([replica])
  }

  /** Starts a spare whose disk is full when it records that it has joined, and parks it again. */
  async failJoin(replica: SimReplica): Promise<void> {
    const { files, failures } = replica
    files.refuses = (bytes) => Buffer.from(bytes).includes('"hasJoined":true')
    replica.mayFail = true
    this.unpark(replica)
    await this.eventually(
      () => `the start of ${replica.name} has not failed`,
      () => replica.failures > failures
    )
    this.park(replica, replica.kill())
    files.refuses = () => false
    replica.mayFail = false
  }

  /** Restarts a member with an empty disk. */
  async replaceDisk(replica: SimReplica): Promise<void> {
    const release = replica.cutPower()
    replica.files.wipe()
    release()
    await this.ready([replica])
  }

  /**
   * Removes a member, and then returns its machine to the spares with an empty disk.
   * @param isStopped whether the replica has stopped before, which the guide advises against
   * @param lingerMs how long its supervisor keeps restarting the removed replica
   */
  async remove(replica: SimReplica, { isStopped = false, lingerMs = 0 } = {}): Promise<void> {
    const { scheduler } = this
    const restart = isStopped ? await replica.stop() : undefined
    this.members = this.members.filter((member) => member !== replica)
    replica.mayFail = true
    await removeMembers(this.toEndpoints(this.members), [replica.address], PATIENCE).catch(
      (error) =>
        scheduler.fail(
          `liveness violation: ${replica.name} was not removed: ${getErrorMessage(error)}`
        )
    )
    if (lingerMs > 0) {
      restart?.()
      await scheduler.sleep(lingerMs)
    }
    this.park(replica, replica.cutPower())
    if (lingerMs === 0) restart?.()
    replica.files.wipe()
    replica.mayFail = false
  }

  /**
   * Destroys every disk but one, runs `quorate recover` on that one, and starts the members again.
   * @param whileDown called while no replica runs
   */
  async recover(survivor: SimReplica, whileDown: () => void): Promise<void> {
    const releases = this.machines.map((replica) => replica.cutPower())
    for (const { files } of this.machines) if (files !== survivor.files) files.wipe()
    whileDown()
    const open = survivor.files.mountForCommand()
    const out = `${survivor.dataDir}-recovered`
    writeMember({ dataDir: survivor.dataDir, out }, { openDirectory: open, openDisk: open })
    survivor.dataDir = out
    for (const release of releases) release()
    await this.ready()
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
    const store = EpochStore.open(disk, DEFINITION.name)
    if (!(store instanceof EpochStore)) return `(${store.reason})`
    return listLogs(store.manifest)
      .map(({ group }) => formatAddresses(group.addresses.values()))
      .join(" ")
  }

  /** Returns the endpoints through which the operator's commands reach these replicas. */
  toEndpoints(replicas: ReadonlyArray<SimReplica>): Endpoints {
    const call = this.network.caller({ process: this.scheduler.driver, address: "operator" })
    return { call, addresses: replicas.map(({ address }) => address) }
  }
}

const formatAddresses = (addresses: Iterable<string>): string =>
  `[${[...addresses].sort().join(", ")}]`
