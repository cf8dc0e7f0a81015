/**
 * The clients of a simulated cluster, which run `Cluster.layerClient`, and their workload.
 *
 * Each attempt of a write goes through a random client. If the write has an idempotency key, it is
 * retried until its outcome is known. The observer checks every outcome that it ever returns.
 */
import { Code } from "@connectrpc/connect"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as ManagedRuntime from "effect/ManagedRuntime"
import * as Result from "effect/Result"
import { Paxos } from "quorate/paxos"
import { Cluster } from "quorate/platform-node"
import type { Prng } from "../../../src/base/prng.ts"
import type { SimCluster } from "./cluster.ts"
import type { Observer } from "./observer.ts"
import { layerProcess } from "./replica.ts"
import { SimProcess } from "./scheduler.ts"
import { BUGGY, CONDITIONAL, DEFINITION, read, write } from "./workload.ts"

const CLIENTS = 2
const READS_PER_MILLE = 200
/** A name that appears twice is drawn twice as often. */
const WRITE_MIX = ["write", "write", "write", "write", CONDITIONAL, CONDITIONAL, BUGGY]
/** A write without an idempotency key cannot be retried safely, so it gets one attempt. */
const KEYED_PER_MILLE = 600
/** The share of keyed writes that are sent once more after their outcome is known. */
const REPEATED_PER_MILLE = 300
const REPEAT_DELAY_MS_MAX = 2_000
const RETRY_DELAY_MS = 200
/** Far less than the lifetime of an idempotency key, which an outage can exceed. */
const RETRY_FOR_MS = 30_000
/** These attempts time out almost at once, so that they are still in flight during the retry. */
const IMPATIENT_PER_MILLE = 100
const TIMEOUT_MS = 5_000
const BACKGROUND_CALLS_MAX = 120

interface Write {
  readonly text: string
  readonly idempotencyKey: string | undefined
  /** The highest position that had been observed when the write began. */
  readonly after: number
}

class SimClient {
  readonly name: string
  readonly address: string
  private readonly cluster: SimCluster
  private running:
    | {
        readonly process: SimProcess
        readonly runtime: ManagedRuntime.ManagedRuntime<Paxos, unknown>
      }
    | undefined

  constructor(number: number, cluster: SimCluster) {
    this.name = `client ${number}`
    this.address = this.name
    this.cluster = cluster
  }

  /** Starts a process, and returns whether it has found the cluster. */
  async start(): Promise<boolean> {
    const { scheduler, machines, environment } = this.cluster
    const process = new SimProcess(scheduler, this.name, 0)
    const variables = { QUORATE_NODES: machines.map(({ address }) => address).join(",") }
    const layer = Paxos.layer.pipe(
      Layer.provide(Cluster.layerClient(DEFINITION)),
      Layer.provideMerge(layerProcess(environment, { process, address: this.address }, variables))
    )
    const runtime = ManagedRuntime.make(layer)
    const exit = await process.run(() => runtime.runPromiseExit(Effect.void))
    if (Exit.isSuccess(exit)) this.running = { process, runtime }
    return Exit.isSuccess(exit)
  }

  kill(): void {
    if (this.running === undefined) return
    this.cluster.network.reset(this.running.process)
    this.running.process.kill()
    this.running = undefined
  }

  /** Returns the call's result, or `undefined` if the client is not running or dies meanwhile. */
  async call<A, E>(call: Effect.Effect<A, E, Paxos>): Promise<Result.Result<A, E> | undefined> {
    const { running } = this
    return running?.process.call(() => running.runtime.runPromise(Effect.result(call)))
  }
}

export class Clients {
  readonly machines: ReadonlyArray<SimClient>
  inFlight = 0
  /** The number of calls that have succeeded. */
  answered = 0
  private readonly cluster: SimCluster
  private readonly observer: Observer
  private readonly random: Prng
  private writes = 0

  constructor(cluster: SimCluster, observer: Observer) {
    this.machines = Array.from({ length: CLIENTS }, (_, i) => new SimClient(i + 1, cluster))
    this.cluster = cluster
    this.observer = observer
    this.random = cluster.scheduler.random.fork()
  }

  /** Starts the clients, and waits until they have found the cluster. */
  async connect(): Promise<void> {
    for (const client of this.machines)
      await this.cluster.eventually(
        () => `${client.name} has not found the cluster`,
        () => client.start()
      )
  }

  /** Makes calls at random intervals until `isOver` returns true. */
  async runBackground(isOver: () => boolean): Promise<void> {
    const intervalMsMax = this.random.pick([60, 200, 600])
    for (let calls = 0; calls < BACKGROUND_CALLS_MAX && !isOver(); calls++) {
      void this.callAny()
      await this.cluster.scheduler.sleep(this.random.below(intervalMsMax))
    }
  }

  /** Starts a few calls in quick succession, so that the next fault finds them in flight. */
  async burst(): Promise<void> {
    for (let calls = 1 + this.random.below(5); calls > 0; calls--) {
      void this.callAny()
      await this.cluster.scheduler.sleep(this.random.below(this.random.pick([2, 8, 30])))
    }
  }

  /** Appends a new entry, and returns whether the write has succeeded. */
  async write(client = this.random.pick(this.machines)): Promise<boolean> {
    return (await this.attempt(this.begin("write", false), client, TIMEOUT_MS)) === "succeeded"
  }

  /** Returns whether a linearizable read has succeeded. */
  async read(client = this.random.pick(this.machines)): Promise<boolean> {
    const after = this.observer.newest
    const result = await client.call(read)
    if (result === undefined || Result.isFailure(result)) return false
    this.observer.read(result.success, after)
    this.answered++
    return true
  }

  private async callAny(): Promise<void> {
    this.inFlight++
    await (this.random.chance(READS_PER_MILLE) ? this.read() : this.writeAny())
    this.inFlight--
  }

  private async writeAny(): Promise<void> {
    const { random } = this
    const { scheduler } = this.cluster
    const call = this.begin(random.pick(WRITE_MIX), random.chance(KEYED_PER_MILLE))
    const untilMs = scheduler.wallMs + RETRY_FOR_MS
    const { disasters } = this.observer
    // A caller that has missed the response would send the write again.
    let repeats = random.chance(REPEATED_PER_MILLE) ? 1 : 0
    do {
      const timeoutMs = random.chance(IMPATIENT_PER_MILLE) ? 1 + random.below(20) : TIMEOUT_MS
      const isKnown =
        (await this.attempt(call, random.pick(this.machines), timeoutMs)) !== "unknown"
      if (call.idempotencyKey === undefined || (isKnown && repeats-- === 0)) return
      await scheduler.sleep(random.below(isKnown ? REPEAT_DELAY_MS_MAX : RETRY_DELAY_MS))
    } while (scheduler.wallMs < untilMs && disasters === this.observer.disasters)
  }

  private begin(kind: string, hasKey: boolean): Write {
    const text = `${kind} ${++this.writes}`
    // This write must have no effect even if its caller never learns the outcome.
    if (kind === BUGGY) this.observer.reject(text)
    return { text, idempotencyKey: hasKey ? text : undefined, after: this.observer.newest }
  }

  private async attempt(
    { text, idempotencyKey, after }: Write,
    client: SimClient,
    timeout: number
  ): Promise<"succeeded" | "failed" | "unknown"> {
    const { observer } = this
    const { scheduler } = this.cluster
    const result = await client.call(write(text, { idempotencyKey, timeout }))
    if (result === undefined) return "unknown"
    if (Result.isSuccess(result)) {
      observer.acknowledge(text, result.success, after)
      this.answered++
      return "succeeded"
    }
    const { failure } = result
    scheduler.trace(`${client.name}: "${text}" failed: ${failure.message}`)
    if (failure._tag === "CallError" && failure.code !== "internal") {
      // With a key, an earlier or a later attempt may still take effect.
      if (idempotencyKey === undefined && failure.tookEffect === "no") observer.reject(text)
      return "unknown"
    }
    const thrower = failure.code === Code.FailedPrecondition ? CONDITIONAL : BUGGY
    if (!text.startsWith(thrower))
      scheduler.fail(`"${text}" failed unexpectedly: ${failure.message}`)
    observer.reject(text)
    return "failed"
  }
}
