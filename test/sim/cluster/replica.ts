/**
 * A simulated machine, and the supervisor that runs a replica on it through the public `start()`.
 *
 * The supervisor restarts the replica whenever no fault and no operator holds it down. A replica
 * that halts, or whose `start()` is rejected, fails the run unless the operator expects that. If
 * the replica is too old for a finalized upgrade, the supervisor restarts it with the new version.
 */

import * as Effect from "effect/Effect"
import { UNEXPECTED_ERROR } from "../errors.ts"
import { getErrorMessage } from "../internal/pure.ts"
import type { SimCrypto, SimKeys } from "../internal/simulator.ts"
import { formatEntry, type ServiceLogger } from "../log.ts"
import type { Platform } from "../platform.ts"
import type { Replica, ReplicatedService } from "../replicated.ts"
import type { InternalStartOptions, StartOptions } from "../startOptions.ts"
import type { CommandGuard } from "../versions.ts"
import { SimFileSystem } from "./fileSystem.ts"
import type { SimNetwork } from "./network.ts"
import { type Scheduler, SimProcess } from "./scheduler.ts"

export type AnyService = ReplicatedService<any, any, any, any>

/** The error of a replica that has been left behind by a finalized upgrade. */
const OUTDATED = /a finalized upgrade cannot be rolled back/
const RESTART_DELAY_MS = 1_000
const CLOCK_SKEW_MS_MAX = 200
/** `start()` may give up after waiting this long for its peers. The supervisor then retries. */
const START_TIMEOUT_MS_MIN = 30_000

/** What all machines of a run have in common. */
export interface SimEnvironment {
  readonly scheduler: Scheduler
  readonly network: SimNetwork
  readonly keys: SimKeys
  readonly crypto: SimCrypto
  readonly member: NonNullable<Platform["member"]>
  readonly guard: CommandGuard
  readonly optionsFor: (replica: SimReplica) => StartOptions
  /** Called in the replica's process when `start()` resolves. */
  readonly onStarted: (running: ReplicaProcess) => void
  /** Returns the version that replaces an outdated one, or `undefined` if none can be outdated. */
  readonly findSuccessor: () => AnyService | undefined
}

/** One process of a replica, from the moment that its `start()` resolved. */
export interface ReplicaProcess {
  readonly service: AnyService
  readonly process: SimProcess
  readonly node: Replica<any, any, any, any>
  readonly exited: Promise<void>
  /** Reports an error after which the process exits. */
  readonly halt: (error: unknown) => void
}

/** Ends one hold on a stopped replica. The supervisor restarts it when no holds remain. */
export type Release = () => void

export class SimReplica {
  readonly name: string
  readonly address: string
  readonly files: SimFileSystem
  /** The version that the next process runs. */
  service: AnyService
  running: ReplicaProcess | undefined
  /** True while the operator expects the replica to fail, for example because it is outdated. */
  mayFail = false
  /** The number of processes that have ended with an error. */
  failures = 0
  /** The directory of the current member's write-ahead log. */
  logDirectory = ""
  private readonly environment: SimEnvironment
  private readonly skewMs: number
  private process: SimProcess | undefined
  private exit = (): void => {}
  private holds = 0

  constructor(number: number, service: AnyService, environment: SimEnvironment, role = "replica") {
    const { random } = environment.scheduler
    this.name = `${role} ${number}`
    this.address = `127.0.0.1:${7100 + number}`
    this.files = new SimFileSystem(random.fork())
    this.skewMs = random.below(2 * CLOCK_SKEW_MS_MAX) - CLOCK_SKEW_MS_MAX
    this.service = service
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

  /** Shuts the replica down gracefully. */
  async stop(): Promise<Release> {
    const { running } = this
    const release = this.hold()
    if (running !== undefined)
      await Promise.race([running.process.run(() => running.node.stop()), running.exited])
    this.kill()()
    return release
  }

  resetConnections(): void {
    if (this.process !== undefined) this.environment.network.reset(this.process)
  }

  private end(): Release {
    if (this.process !== undefined) this.process.isAlive = false
    this.process = undefined
    this.running = undefined
    this.files.unmount()
    this.exit()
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
    const { scheduler, network, optionsFor, onStarted, findSuccessor } = this.environment
    const { name, service } = this
    const process = new SimProcess(scheduler, name, this.skewMs)
    const { promise: exited, resolve } = Promise.withResolvers<void>()
    this.process = process
    this.exit = resolve
    network.powerOn(this.address)
    scheduler.trace(`${name} is starting with version ${service.program.version}`)

    const ended = (what: string, error: unknown, isExpected: boolean): void => {
      if (!process.isAlive) return
      const text = `${name} ${what}: ${getErrorMessage(error)}`
      const successor = OUTDATED.test(text) ? findSuccessor() : undefined
      if (!isExpected && successor === undefined) return scheduler.fail(text)
      this.service = successor ?? this.service
      scheduler.trace(text)
      this.failures++
      scheduler.driver.after(RESTART_DELAY_MS, this.kill())
    }
    const halt = (error: unknown): void => ended("halted", error, this.mayFail)
    const trace: ServiceLogger["info"] = (fields, message) => {
      // Stacks contain file paths, which would make the trace depend on the machine.
      const line = formatEntry(fields, message).split("\n  ", 2).join(": ")
      if (line.includes(UNEXPECTED_ERROR)) scheduler.hiddenException = line
      scheduler.trace(`${name}: ${line}`)
    }
    const options: InternalStartOptions = {
      ...optionsFor(this),
      logger: { info: trace, warn: trace, error: trace },
      platform: this.makePlatform(process)
    }
    process.dispatch(() =>
      service.start(options).then(
        (node) => {
          if (!process.isAlive) return
          scheduler.trace(`${name} is ready`)
          // A removed replica stops by itself, and its supervisor restarts it.
          node.stopped.then(() => this.holds === 0 && halt("it has left the cluster"), halt)
          this.running = { service, process, node, exited, halt }
          onStarted(this.running)
        },
        (error) =>
          ended("failed to start", error, this.mayFail || process.uptimeMs > START_TIMEOUT_MS_MIN)
      )
    )
  }

  private makePlatform(process: SimProcess): Platform {
    const { network, keys, crypto, member, guard } = this.environment
    const endpoint = { process, address: this.address }
    const open = this.files.mount(process)
    return {
      makeTransport: () => ({
        ...network.transport(endpoint),
        crypto,
        makeKey: () => keys.signer(`client ${process.random.below(2 ** 32)}`)
      }),
      makeCaller: () => network.caller(endpoint),
      makeSigner: (seed) => keys.signer(seed),
      openDirectory: open,
      lockDirectory: () => () => {},
      openDisk: ({ directory }) => {
        if (process.isAlive) this.logDirectory = directory
        return open(directory)
      },
      listenForSighup: () => Effect.void,
      environment: {},
      member,
      guard
    }
  }
}
