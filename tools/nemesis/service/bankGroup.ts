/** The instances of the bank, and all that its clients have seen. */
import { randomUUID } from "node:crypto"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import type { Prng } from "../../../src/base/prng.ts"
import type { Machines } from "../../lib/machines.ts"
import { findAnomalies, LOAD_BYTES, type ObservedOperation } from "./bank.ts"
import { BankReplica } from "./bankReplica.ts"

const REPLICAS = 3
/** After a fault all must work again within this time, also on a busy machine. */
const RECOVERY_MS_MAX = 60_000
/** A new member first fetches the state. For each megabyte everybody waits so much longer. */
const MEGABYTE_MS = 500
/** So late an instance or this process hears what is the case: messages take time. */
const LATE_MS_MAX = 2_000
const POLL_MS = 100
/** A client pauses, so that the instances have the processor. */
const THINK_MS = 20

/** The time in which nobody could write. */
interface Outage {
  readonly ms: number
  readonly during: string
}

export class BankGroup {
  readonly machines: Machines
  readonly folder: string
  readonly replicas: ReadonlyArray<BankReplica>
  /** What goes on, for people. */
  fault = "the start"
  /** What went wrong first. Then all ends. */
  wrong: string | undefined
  readonly failed = Promise.withResolvers<void>()
  longest: Outage = { ms: 0, during: "" }
  /** Operations that have ended, by their names. */
  readonly seen = new Map<string, ObservedOperation>()
  updates = 0
  isOver = false
  private patienceMs = RECOVERY_MS_MAX
  private writtenMs: number | undefined
  /** What should not be, and since when. */
  private readonly since = new Map<string, number>()

  constructor(machines: Machines, folder: string, ports: ReadonlyArray<string>) {
    this.machines = machines
    this.folder = folder
    const nodes = machines.addresses.slice(0, REPLICAS)
    const secret = randomUUID()
    this.replicas = nodes.map((_, i) => {
      const dataDir = join(folder, `${i + 1}`)
      const metrics = ports[i]!
      const first = { version: 1, aheadMs: 0, bootstrap: true, stateBytesMax: 2 ** 30, secret }
      return new BankReplica(
        { nodes, id: i + 1, dataDir, metrics, ...first },
        machines.within(i + 1)
      )
    })
  }

  /** Remembers the first thing that went wrong. */
  found(what: string): void {
    this.failed.resolve()
    this.wrong ??= `${this.fault}: ${what}`
  }

  /** Loses what the first one of each pair sends the second one, until the result is called. */
  cut(ways: ReadonlyArray<readonly [BankReplica, BankReplica]>): () => void {
    const ids = ways.map(([from, to]) => [from.settings.id, to.settings.id] as const)
    for (const [from, to] of ids) this.machines.cut(from, to)
    return () => {
      for (const [from, to] of ids) this.machines.heal(from, to)
    }
  }

  /** Makes the state so large. */
  async load(megabytes: number): Promise<void> {
    this.patienceMs += megabytes * MEGABYTE_MS
    for (let i = 0; i * LOAD_BYTES < megabytes * 1e6; i++)
      await this.until(
        () => "the state does not grow",
        async () => (await this.replicas[0]!.run("load", { id: `${i}` }, `${i}`)).outcome === "done"
      )
  }

  /** Buys seats and pays until all is over. */
  async client(name: number, random: Prng): Promise<void> {
    for (let i = 1; !this.isOver; i++) {
      const id = `operation ${name}.${i}`
      // Others want the same seat.
      const seat = random.chance(500) ? `seat ${i}` : undefined
      const [from, to] = [random.below(4), random.below(4)]
      const ask = (at: BankReplica) =>
        seat === undefined ? at.run("pay", { from, to, id }, id) : at.run("book", { seat, id }, id)
      const serving = this.replicas.filter(({ isServing }) => isServing)
      if (serving.length === 0) {
        await sleep(POLL_MS)
        continue
      }
      // So some client always asks those that can write.
      const home = this.replicas[name % this.replicas.length]!
      let { outcome } = await ask(home.isServing ? home : random.pick(serving))
      // The first try may run later.
      if (outcome === "unknown" && (await ask(random.pick(serving))).outcome === "done")
        outcome = "done"
      const endedMs = performance.now()
      this.seen.set(id, { id, seat, outcome })
      if (outcome === "done") {
        const ms = Math.round(endedMs - (this.writtenMs ?? endedMs))
        if (ms > this.longest.ms) this.longest = { ms, during: this.fault }
        this.writtenMs = endedMs
      }
      await sleep(THINK_MS)
    }
  }

  /** Waits until this is so. It went wrong if that takes too long. */
  async until(what: () => string, ask: () => boolean | Promise<boolean>): Promise<void> {
    const untilMs = performance.now() + this.patienceMs
    while (this.wrong === undefined && !(await ask())) {
      if (performance.now() > untilMs) return this.found(`${this.patienceMs} ms later ${what()}`)
      await sleep(POLL_MS)
    }
  }

  /** Waits until the probe of an instance says that it is ready. */
  ready(instance: BankReplica): Promise<void> {
    const { settings } = instance
    return this.until(
      () => `instance ${settings.id} is not ready: ${instance.errors}`,
      async () => {
        // Something starts an instance again that has ended by itself.
        if (instance.hasEnded) await instance.start().catch(() => {})
        return instance.isReady
      }
    )
  }

  /** Waits until each instance writes, and timed commands run. */
  async calm(): Promise<void> {
    await Promise.all(
      this.replicas.map(async (instance) => {
        const who = `instance ${instance.settings.id}`
        await this.ready(instance)
        await this.until(
          () => `${who} writes nothing`,
          async () => {
            const id = `calm ${who} ${performance.now()}`
            return (await instance.run("book", { seat: id, id }, id)).outcome === "done"
          }
        )
        const { ticks } = instance
        await this.until(
          () => `${who} sees no timed command`,
          () => instance.ticks > ticks + 1
        )
      })
    )
  }

  /** Compares what each instance has with what its clients were told. */
  async audit(): Promise<void> {
    for (const instance of this.replicas) {
      const seen = new Map(this.seen)
      const told = await instance.read()
      const wrong = told && findAnomalies(told, seen.values(), this.updates)
      if (wrong !== undefined) this.found(`at instance ${instance.settings.id} ${wrong}`)
    }
  }

  /** The state of an instance is all that is left. Returns what the group has lost since then. */
  async forget(instance: BankReplica, before: ReadonlySet<string>): Promise<ReadonlyArray<string>> {
    const told = await instance.read()
    const lost = [...this.seen.values()].flatMap(({ id, outcome }) =>
      outcome === "done" && !before.has(id) && told?.runs[id] === undefined ? [id] : []
    )
    for (const id of lost) this.seen.delete(id)
    return lost
  }

  /** Watches what must never be, until all is over. */
  async watch(): Promise<void> {
    for (; !this.isOver; await sleep(POLL_MS)) {
      const working = this.replicas.filter(({ job, isStopped }) => job > 0 && !isStopped)
      this.never("two instances do the same job", working.length > 1)
      for (const { settings, isReady, isServing } of this.replicas) {
        const what = `instance ${settings.id} is ready, and has no state yet`
        this.never(what, isReady && !isServing)
      }
    }
  }
  private never(what: string, isSo: boolean): void {
    const sinceMs = this.since.get(what) ?? performance.now()
    if (isSo) this.since.set(what, sinceMs)
    else this.since.delete(what)
    if (performance.now() - sinceMs > LATE_MS_MAX) this.found(what)
  }
}
