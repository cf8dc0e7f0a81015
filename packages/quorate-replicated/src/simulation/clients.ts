/**
 * The callers of a simulated service. Each call goes to a random replica. If its outcome is
 * unknown, the client retries it elsewhere with the same idempotency key.
 */
import type { Prng } from "quorate/internal"
import type { Operation, Outcome } from "quorate/testing"
import { OutcomeUnknownError, RejectedError } from "../errors.ts"
import type { Cluster } from "./cluster.ts"
import { formatValue, type Observer } from "./observer.ts"
import type { ReplicaProcess } from "./replica.ts"

/** Returns one of the items, chosen by the run's seed. */
export type Draw = <const Item>(...items: ReadonlyArray<Item>) => Item
export type Inputs = { readonly [command: string]: (draw: Draw) => unknown }

/** A command without effect that the simulator adds to every service, to test for progress. */
export const PROBE = "(probe)"
/** The name of a linearizable read in the history. */
export const READ = "(read)"

const READS_PER_MILLE = 200
/** A call without an idempotency key cannot be retried safely, so it gets one attempt. */
const KEYED_PER_MILLE = 700
const BACKGROUND_CALLS_MAX = 120
const RETRY_DELAY_MS = 200
const RETRY_FOR_MS = 30_000

interface Call {
  readonly name: string
  readonly input: unknown
  readonly idempotencyKey: string | undefined
  /** The highest index that had been observed when the call began. */
  readonly after: number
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
    const deadlineMs = scheduler.wallMs + RETRY_FOR_MS
    for (let attempts = 1; scheduler.wallMs < deadlineMs; attempts++) {
      const replicas = only === undefined ? cluster.running : [only]
      const result =
        replicas.length === 0
          ? RETRY
          : await this.attempt({ name, input, idempotencyKey, after }, random.pick(replicas))
      if (result !== RETRY) {
        // The group does not record rejections, so an earlier attempt that is still in flight can
        // execute after a retry was rejected. The outcome of the whole call is then unknown.
        outcome = result.kind === "failed" && attempts > 1 ? { ...result, kind: "unknown" } : result
        break
      }
      await scheduler.sleep(RETRY_DELAY_MS)
      if (idempotencyKey === undefined && replicas.length > 0) break
    }
    history[client] = { ...begun, endedMs: scheduler.nowMs, outcome }
    this.inFlight--
    return outcome
  }

  private async attempt(
    { name, input, idempotencyKey, after }: Call,
    running: ReplicaProcess
  ): Promise<Outcome | typeof RETRY> {
    const { node, process, exited } = running
    const { observer, cluster } = this
    const command = node.commands[name]
    // An older version may not have the command.
    if ((command === undefined && name !== READ) || !process.isAlive) return RETRY
    const invoke = async (): Promise<unknown> => {
      if (command === undefined) {
        const { state, index } = await node.read((state) => ({ state, index: node.index }))
        if (process.isAlive) observer.read(index, after, running)
        return state
      }
      const result = await command(input, { idempotencyKey })
      if (process.isAlive) observer.acknowledge(name, result, after, running)
      return result
    }
    try {
      const output = await Promise.race([process.run(invoke), exited])
      return process.isAlive ? { kind: "ok", output } : RETRY
    } catch (error) {
      if (!process.isAlive || error instanceof OutcomeUnknownError) return RETRY
      if (error instanceof RejectedError)
        return error.statusCode === 503 ? RETRY : { kind: "failed", error: String(error) }
      // A replica that halts rejects its open calls with the reason. The supervisor handles that.
      await cluster.scheduler.sleep(0)
      const { hiddenException } = cluster.scheduler
      const cause = hiddenException === undefined ? "" : `\nLast warning: ${hiddenException}`
      if (process.isAlive)
        cluster.scheduler.fail(`${name}(${formatValue(input)}) threw ${String(error)}${cause}`)
      return RETRY
    }
  }
}
