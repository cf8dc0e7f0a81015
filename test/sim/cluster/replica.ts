/**
 * A simulated machine, and the supervisor that runs `Cluster.layer` on it.
 *
 * The supervisor restarts the replica whenever no fault and no operator holds it down. A replica
 * that halts or fails to start fails the run, unless the operator expects that.
 */
import * as Cause from "effect/Cause"
import * as ConfigProvider from "effect/ConfigProvider"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import { paxos } from "quorate/paxos"
import { Cluster } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { getErrorMessage } from "../../../src/base/errorMessage.ts"
import type { CallNode } from "../../../src/platform-node/cluster/service.ts"
import { ClusterPorts } from "../../../src/platform-node/cluster/settings.ts"
import type { SimKeys } from "../../../src/testing/simulator/network/simKeys.ts"
import { SimFileSystem } from "./fileSystem.ts"
import type { Endpoint, SimNetwork } from "./network.ts"
import { type Scheduler, SimProcess } from "./scheduler.ts"
import { DEFINITION, makeStateMachine } from "./workload.ts"

const RESTART_DELAY_MS = 1_000
const CLOCK_SKEW_MS_MAX = 200

/** What all machines of a run have in common. */
export interface SimEnvironment {
  readonly scheduler: Scheduler
  readonly network: SimNetwork
  readonly keys: SimKeys
  readonly member: NonNullable<ClusterPorts["member"]>
  /** Returns the replicas that `QUORATE_NODES` lists when this replica starts. */
  readonly listNodes: (replica: SimReplica) => ReadonlyArray<SimReplica>
  readonly onStarted?: (process: SimProcess) => void
  /** Receives a replica's state whenever the replica executes a call. */
  readonly onState: (process: SimProcess, entries: ReadonlyArray<string>) => void
}

const unavailable = (): never => {
  throw new Error("this process has no such port")
}

/** Provides a process with its variables, its logger and its simulated ports. */
export const layerProcess = (
  { scheduler, network, keys, member }: SimEnvironment,
  endpoint: Endpoint,
  variables: Record<string, string>,
  ports?: Partial<ClusterPorts>
) => {
  const { name, random } = endpoint.process
  const makeKey = () => keys.signer(`client ${random.below(2 ** 32)}`)
  const verify = keys.verifySync.bind(keys)
  return Layer.mergeAll(
    ConfigProvider.layer(ConfigProvider.fromUnknown(variables)),
    Logger.layer([Logger.make(({ message }) => scheduler.trace(`${name}: ${message}`))]),
    Layer.succeed(ClusterPorts, {
      makeTransport: () => ({ ...network.transport(endpoint), verify, makeKey }),
      makeCaller: () => network.caller(endpoint),
      makeSigner: (seed) => keys.signer(seed),
      openDirectory: unavailable,
      openDisk: unavailable,
      lockDirectory: () => () => {},
      listenForSighup: () => Effect.void,
      exit: unavailable,
      member,
      ...ports
    })
  )
}

/** Ends one hold on a stopped replica. The supervisor restarts it when no holds remain. */
export type Release = () => void

export class SimReplica {
  readonly name: string
  readonly address: string
  readonly files: SimFileSystem
  process: SimProcess | undefined
  /** Whether the process has built its layer, and so is a member that has caught up. */
  isReady = false
  /** True while the operator expects the replica to fail, for example because it is removed. */
  mayFail = false
  /** The number of processes that have ended with an error. */
  failures = 0
  /** The directory of the current member's write-ahead log. */
  logDirectory = ""
  dataDir = "/data"
  /** Lets a test intercept the requests that the next process sends to its peers. */
  decorateCaller = (call: CallNode): CallNode => call
  private readonly environment: SimEnvironment
  private readonly skewMs: number
  /** The main program of the process, which a graceful shutdown interrupts. */
  private main: Fiber.Fiber<never, unknown> | undefined
  private holds = 0

  constructor(number: number, environment: SimEnvironment, role = "replica") {
    const { random } = environment.scheduler
    this.name = `${role} ${number}`
    this.address = `127.0.0.1:${7100 + number}`
    this.files = new SimFileSystem(random.fork())
    this.skewMs = random.below(2 * CLOCK_SKEW_MS_MAX) - CLOCK_SKEW_MS_MAX
    this.environment = environment
  }

  /** Kills the process. Its unsynced writes stay in the page cache. */
  kill(): Release {
    const { process } = this
    if (process !== undefined) this.environment.network.reset(process)
    return this.end()
  }

  cutPower(): Release {
    this.environment.network.powerOff(this.address)
    this.files.cutPower()
    return this.end()
  }

  /** Shuts the replica down gracefully, as SIGTERM does. */
  async stop(): Promise<Release> {
    const { process, main } = this
    const release = this.hold()
    await process?.call(() => Effect.runPromise(Fiber.interrupt(main!)))
    this.kill()()
    return release
  }

  resetConnections(): void {
    if (this.process !== undefined) this.environment.network.reset(this.process)
  }

  private end(): Release {
    this.process?.kill()
    this.process = undefined
    this.isReady = false
    this.files.unmount()
    return this.hold()
  }

  private hold(): Release {
    this.holds++
    return () => {
      this.holds--
      this.environment.scheduler.driver.after(0, () => {
        if (this.holds === 0 && this.process === undefined) this.boot()
      })
    }
  }

  private boot(): void {
    const { environment, name } = this
    const { scheduler, network, onStarted, onState } = environment
    const process = new SimProcess(scheduler, name, this.skewMs)
    this.process = process
    network.powerOn(this.address)
    scheduler.trace(`${name} is starting`)

    const stateMachine = makeStateMachine((entries) => {
      if (process.isAlive) onState(process, entries)
    })
    const markReady = Effect.sync(() => {
      if (!process.isAlive) return
      scheduler.trace(`${name} is ready`)
      this.isReady = true
      onStarted?.(process)
    })
    const main = markReady.pipe(
      Effect.andThen(Effect.never),
      Effect.provide(Cluster.layer(Replica.layer(paxos(stateMachine)), DEFINITION)),
      Effect.provide(this.layerMachine(process))
    )
    process.dispatch(() => {
      this.main = Effect.runFork(main)
      this.main.addObserver((exit) => {
        if (Exit.isFailure(exit) && !Cause.hasInterruptsOnly(exit.cause))
          this.onFailure(process, `failed to start: ${getErrorMessage(Cause.squash(exit.cause))}`)
      })
    })
  }

  private onFailure(process: SimProcess, failure: string): void {
    const { scheduler } = this.environment
    if (!process.isAlive) return
    if (!this.mayFail) return scheduler.fail(`${this.name} ${failure}`)
    scheduler.trace(`${this.name} ${failure}`)
    this.failures++
    scheduler.driver.after(RESTART_DELAY_MS, this.kill())
  }

  private layerMachine(process: SimProcess) {
    const { environment } = this
    const endpoint = { process, address: this.address }
    const nodes = environment.listNodes(this)
    const variables = {
      QUORATE_NODES: nodes.map(({ address }) => address).join(","),
      QUORATE_ID: `${nodes.indexOf(this) + 1}`,
      QUORATE_DATA_DIR: this.dataDir
    }
    const open = this.files.mount(process)
    return layerProcess(environment, endpoint, variables, {
      makeCaller: () => this.decorateCaller(environment.network.caller(endpoint)),
      openDirectory: open,
      openDisk: ({ directory }) => {
        if (process.isAlive) this.logDirectory = directory
        return open(directory)
      },
      exit: (reason) => this.onFailure(process, `halted: ${reason.message}`)
    })
  }
}
