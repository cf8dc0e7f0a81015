/**
 * The callers of a simulated service. Each attempt of a call goes to a random replica, or through a
 * remote client. If its outcome is unknown, the caller retries it with the same idempotency key.
 *
 * Invariant that they check: until its key expires, a call never has two different outcomes.
 */

import type { Operation, Outcome } from "quorate/testing"
import type { InternalConnectOptions, ServiceClient } from "../client/connect.ts"
import { OutcomeUnknownError, RejectedError } from "../errors.ts"
import type { Prng } from "../internal/simulator.ts"
import type { Cluster } from "./cluster.ts"
import { formatValue, type Observer } from "./observer.ts"
import type { AnyService, ReplicaProcess } from "./replica.ts"

/** Returns one of the items, chosen by the run's seed. */
export type Draw = <const Item>(...items: ReadonlyArray<Item>) => Item
export type Inputs = { readonly [command: string]: (draw: Draw) => unknown }

/** A command without effect that the simulator adds to every service, to test for progress. */
export const PROBE = "(probe)"
/** A query that returns the state, and the name of any linearizable read in the history. */
export const READ = "(read)"

const READS_PER_MILLE = 200
/** A call without an idempotency key cannot be retried safely, so it gets one attempt. */
const KEYED_PER_MILLE = 700
const REMOTE_PER_MILLE = 300
/** These attempts time out almost at once, so that they are still in flight during the retry. */
const IMPATIENT_PER_MILLE = 100
/** The share of keyed calls that are sent once more after their outcome is known. */
const REPEATED_PER_MILLE = 300
const REPEAT_DELAY_MS_MAX = 2_000
/** Exceeds the difference between cluster time and the true time. */
const EXPIRY_MARGIN_MS = 1_000
const BACKGROUND_CALLS_MAX = 120
const RETRY_DELAY_MS = 200
const RETRY_FOR_MS = 30_000

interface Call {
  readonly name: string
  readonly input: unknown
  readonly idempotencyKey: string | undefined
  /** The highest index that had been observed when the call began. */
  readonly after: number
  /** Whether the call has already returned an outcome. */
  readonly isRepeat?: boolean
}
/** The attempt has no definite outcome. */
const RETRY = Symbol("retry")

export class Clients {
  /** All calls in the order of their invocation, including those in flight. */
  readonly history: Array<Operation> = []
  inFlight = 0
  private readonly cluster: Cluster
  private readonly observer: Observer
  private readonly inputs: Inputs
  private readonly random: Prng
  /** The remote client of each version of the service. */
  private readonly remotes = new Map<AnyService, ServiceClient<any, any, any, any>>()

  constructor(cluster: Cluster, observer: Observer, inputs: Inputs) {
    this.cluster = cluster
    this.observer = observer
    this.inputs = inputs
    this.random = cluster.scheduler.random.fork()
  }

  /** Makes calls at random intervals until `isOver` returns true. */
  async runBackground(isOver: () => boolean): Promise<void> {
    const intervalMsMax = this.random.pick([60, 200, 600])
    for (let calls = 0; calls < BACKGROUND_CALLS_MAX && !isOver(); calls++) {
      this.callAny()
      await this.cluster.scheduler.sleep(this.random.below(intervalMsMax))
    }
  }

  /** Starts a few calls in quick succession, so that the next fault finds them in flight. */
  async burst(): Promise<void> {
    for (let calls = 1 + this.random.below(5); calls > 0; calls--) {
      this.callAny()
      await this.cluster.scheduler.sleep(this.random.below(this.random.pick([2, 8, 30])))
    }
  }

  /** Returns true if the cluster commits a command. */
  async probe(): Promise<boolean> {
    return (await this.call(PROBE, undefined)).kind === "ok"
  }

  /** Returns true if a linearizable read succeeds at this replica. */
  async readAt(running: ReplicaProcess): Promise<boolean> {
    return (await this.call(READ, undefined, running)).kind === "ok"
  }

  private callAny(): void {
    const { random, inputs } = this
    const names = Object.keys(inputs)
    const name = names.length === 0 || random.chance(READS_PER_MILLE) ? READ : random.pick(names)
    void this.call(
      name,
      inputs[name]?.((...items) => random.pick(items))
    )
  }

  private async call(name: string, input: unknown, only?: ReplicaProcess): Promise<Outcome> {
    const { cluster, history, random } = this
    const { scheduler } = cluster
    const client = history.length
    const begun = { client, name, input, beganMs: scheduler.nowMs }
    let outcome: Outcome = { kind: "unknown", error: "no response" }
    history.push({ ...begun, endedMs: Number.POSITIVE_INFINITY, outcome })
    this.inFlight++
    const after = this.observer.newest
    const idempotencyKey = random.chance(KEYED_PER_MILLE) ? `call ${client}` : undefined
    const call = { name, input, idempotencyKey, after }
    const beganMs = scheduler.wallMs
    while (scheduler.wallMs < beganMs + RETRY_FOR_MS) {
      const replicas = only === undefined ? cluster.running : [only]
      const isRemote = only === undefined && random.chance(REMOTE_PER_MILLE)
      const result =
        replicas.length === 0 ? RETRY : await this.attempt(call, random.pick(replicas), isRemote)
      if (result !== RETRY) {
        outcome = result
        break
      }
      await scheduler.sleep(RETRY_DELAY_MS)
      if (idempotencyKey === undefined && replicas.length > 0) break
    }
    history[client] = { ...begun, endedMs: scheduler.nowMs, outcome }
    this.inFlight--
    const isRepeatable = name in this.inputs && idempotencyKey && outcome.kind !== "unknown"
    if (isRepeatable && random.chance(REPEATED_PER_MILLE)) void this.repeat(call, outcome, beganMs)
    return outcome
  }

  /** Sends a call again, as a caller would that has missed the response. */
  private async repeat(call: Call, first: Outcome, beganMs: number): Promise<void> {
    const { cluster, random } = this
    const { scheduler } = cluster
    this.inFlight++
    await scheduler.sleep(random.below(REPEAT_DELAY_MS_MAX))
    const { running } = cluster
    const ttlMs = Math.min(...cluster.machines.map(({ service }) => service.program.keyTtlMs!))
    const isLive = () => scheduler.wallMs < beganMs + ttlMs - EXPIRY_MARGIN_MS
    if (running.length > 0 && ttlMs > RETRY_FOR_MS && isLive()) {
      const isRemote = random.chance(REMOTE_PER_MILLE)
      const again = await this.attempt({ ...call, isRepeat: true }, random.pick(running), isRemote)
      if (again !== RETRY && isLive() && formatValue(again) !== formatValue(first))
        scheduler.fail(
          `outcome is not final: ${call.name}(${formatValue(call.input)}) returned ` +
            `${formatValue(first)}, and then ${formatValue(again)} for the same idempotency key`
        )
    }
    this.inFlight--
  }

  private getRemote(service: AnyService) {
    const { machines, network, scheduler } = this.cluster
    const options: InternalConnectOptions = {
      nodes: machines.map(({ address }) => address),
      security: "plaintext",
      dial: network.dialer({ process: scheduler.driver, address: "client" })
    }
    if (!this.remotes.has(service)) this.remotes.set(service, service.connect(options))
    return this.remotes.get(service)!
  }

  /** @param isRemote uses a remote client with the replica's version, instead of the replica */
  private async attempt(
    { name, input, idempotencyKey, after, isRepeat }: Call,
    running: ReplicaProcess,
    isRemote: boolean
  ): Promise<Outcome | typeof RETRY> {
    const { observer, cluster, random } = this
    const { scheduler } = cluster
    const { node, service } = running
    const process = isRemote ? scheduler.driver : running.process
    const caller = isRemote ? this.getRemote(service) : node
    const command = caller.commands[name]
    // An older version may not have the command.
    if ((command === undefined && name !== READ) || !process.isAlive) return RETRY
    const isImpatient = idempotencyKey !== undefined && random.chance(IMPATIENT_PER_MILLE)
    const timeoutMs = isImpatient ? 1 + random.below(20) : undefined
    const invoke = async (): Promise<unknown> => {
      if (command !== undefined) {
        const result = await command(input, { idempotencyKey, timeoutMs })
        if (process.isAlive && !isRepeat)
          observer.acknowledge(name, result, after, isRemote ? undefined : running)
        return result
      }
      if (isRemote) return caller.queries[READ]!(undefined)
      const { state, index } = await node.read((state) => ({ state, index: node.index }))
      if (process.isAlive) observer.read(index, after, running)
      return state
    }
    try {
      const invoked = process.run(invoke)
      const output = await (isRemote ? invoked : Promise.race([invoked, running.exited]))
      return process.isAlive ? { kind: "ok", output } : RETRY
    } catch (error) {
      if (!process.isAlive || error instanceof OutcomeUnknownError) return RETRY
      if (error instanceof RejectedError) return { kind: "failed", error: String(error) }
      // A replica that halts rejects its open calls with the reason. The supervisor handles that.
      await scheduler.sleep(0)
      const { hiddenException } = scheduler
      const cause = hiddenException === undefined ? "" : `\nLast warning: ${hiddenException}`
      if (process.isAlive)
        scheduler.fail(`${name}(${formatValue(input)}) threw ${String(error)}${cause}`)
      return RETRY
    }
  }
}
