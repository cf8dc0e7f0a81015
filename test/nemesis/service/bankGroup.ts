/**
 * The replicas of the bank service (bank.ts), its workload, and the audit that runs after each
 * fault. An audit compares every replica's state with the outcomes that the clients observed.
 */
import { randomUUID } from "node:crypto"
import { join } from "node:path"
import type { Prng } from "../../../src/base/prng.ts"
import type { Machines } from "../../../tools/lib/machines.ts"
import { type Step, WRITE } from "../core/clients.ts"
import { makeSourceCommand } from "../core/process.ts"
import { type Run, STALL_MS } from "../core/run.ts"
import { Target } from "../core/target.ts"
import { Worker } from "../core/worker.ts"
import { computeBalances, findAnomalies, LOAD_BYTES, type ObservedOperation } from "./bank.ts"
import type { Api, Outcome, Settings, Status } from "./worker.ts"

/** A paused replica does not respond, so its client gives up after this time. */
const CALL_MS = 15_000
/** Each megabyte of state extends the timeouts by this much, to allow for state transfers. */
const MEGABYTE_MS = 500
/** An invariant may appear violated for this long, because status updates arrive with a delay. */
const STATUS_LAG_MS = 2_000
const POLL_MS = 100
/** Clients wait between operations, to leave CPU time for the replicas. */
const THINK_MS = 20
/** Large enough that many payments are rejected. */
const AMOUNT_MAX = 400

export class BankReplica extends Worker<Api, Status> {
  /** The settings for the next start. */
  readonly settings: Settings

  constructor(run: Run, machines: Machines, settings: Settings) {
    const command = () => [
      ...machines.getCommandPrefix(settings.id),
      ...makeSourceCommand("test/nemesis/service/worker.ts", JSON.stringify(settings))
    ]
    super(run, { id: settings.id, command })
    this.settings = settings
  }

  async execute(...args: Parameters<Api["execute"]>): Promise<Outcome> {
    return (await this.call(CALL_MS, "execute", ...args)) ?? "unknown"
  }

  read() {
    return this.call(CALL_MS, "read")
  }

  finalize() {
    return this.call(CALL_MS, "finalize")
  }

  async setClock(skewMs: number): Promise<void> {
    this.settings.skewMs = skewMs
    await this.call(CALL_MS, "setClock", skewMs)
  }
}

export class BankGroup extends Target<BankReplica> {
  /** The completed operations that the replicas' states must agree with, by ID. */
  readonly observed = new Map<string, ObservedOperation>()
  /** The anomalies that audits have found. */
  readonly anomalies: Array<string> = []
  upgrades = 0

  readonly machines: Machines
  private timeoutMs = STALL_MS

  /** @param probes the address of each replica's readiness probe */
  constructor(run: Run, machines: Machines, probes: ReadonlyArray<string>) {
    super(run)
    this.machines = machines
    const shared = { nodes: machines.addresses, secret: randomUUID(), stateBytesMax: 2 ** 30 }
    this.nodes = probes.map((metrics, i) => {
      const identity = { id: i + 1, dataDir: join(run.dir, `data-${i + 1}`), metrics }
      const initial = { version: 1, skewMs: 0, bootstrap: true }
      return new BankReplica(run, machines, { ...shared, ...identity, ...initial })
    })
  }

  /** Returns the replicas in random order. A fault targets the first replica. */
  shuffled(): readonly [BankReplica, ...Array<BankReplica>] {
    const [first, ...others] = this.run.random.shuffled(this.nodes)
    return [first!, ...others]
  }

  /** Drops the packets from the first to the second replica of each pair while `action` runs. */
  async partition(
    pairs: ReadonlyArray<readonly [BankReplica, BankReplica]>,
    action: () => Promise<void>
  ): Promise<void> {
    for (const [from, to] of pairs) this.machines.cut(from.id, to.id)
    await action()
    for (const [from, to] of pairs) this.machines.heal(from.id, to.id)
  }

  /** Grows the state to the given size. */
  async load(megabytes: number): Promise<void> {
    this.timeoutMs += megabytes * MEGABYTE_MS
    for (let i = 0; i * LOAD_BYTES < megabytes * 1e6; i++)
      await this.until(
        "the state to grow",
        async () => (await this.nodes[0]!.execute("load", { id: `${i}` })) === "done"
      )
  }

  /** Returns the step of a client, which books a seat or makes a payment. */
  makeStep(client: number, random: Prng): Step {
    const begin = this.run.clients.history.recorder(client)
    // Each client prefers a fixed replica. With random choices, all clients would soon be waiting
    // on a partitioned or paused replica, and the healthy majority would receive no load.
    const home = this.nodes[client % this.nodes.length]!
    return async (sequence) => {
      const serving = this.nodes.filter(({ isServing }) => isServing)
      if (serving.length === 0) return this.run.sleep(POLL_MS)
      const id = `operation ${client}.${sequence}`
      // Clients compete for the same seats.
      const input = random.chance(500)
        ? { id, seat: `seat ${sequence}` }
        : { id, from: random.below(4), to: random.below(4), amount: random.below(AMOUNT_MAX) }
      const submit = (replica: BankReplica) =>
        replica.execute("seat" in input ? "book" : "pay", input, random.chance(500))

      const end = begin(WRITE, input)
      let outcome = await submit(home.isServing ? home : random.pick(serving))
      while (outcome === "unknown") {
        await this.run.sleep(POLL_MS)
        const replica = random.pick(this.nodes)
        if (replica.isServing) outcome = await submit(replica)
      }
      end({ kind: "ok", output: outcome })
      this.observed.set(id, { input, outcome })
      await this.run.sleep(THINK_MS)
    }
  }

  until(description: string, condition: () => boolean | Promise<boolean>): Promise<void> {
    return this.run.until(description, condition, this.timeoutMs)
  }

  /** Waits for a replica's readiness probe. Like an init system, it restarts a stopped replica. */
  waitForReady(replica: BankReplica): Promise<void> {
    return this.until(`${replica.name} to become ready`, () => {
      // A start can wait indefinitely for its peers, so awaiting it would defeat the timeout.
      if (!replica.isRunning) replica.start().catch(() => {})
      return replica.status.isReady === true
    })
  }

  /** Waits until every replica accepts writes and applies scheduled commands. */
  async waitForRecovery(): Promise<void> {
    const recover = async (replica: BankReplica): Promise<void> => {
      await this.waitForReady(replica)
      await this.until(`${replica.name} to accept a write`, async () => {
        const id = `probe ${replica.name} ${performance.now()}`
        return (await replica.execute("book", { seat: id, id })) === "done"
      })
      const ticks = () => replica.status.ticks ?? 0
      const before = ticks()
      await this.until(`${replica.name} to apply scheduled commands`, () => ticks() > before + 1)
    }
    await Promise.all(this.nodes.map(recover))
  }

  /** Waits for recovery, then compares each replica's state with what the clients observed. */
  override async settle(): Promise<void> {
    await this.waitForRecovery()
    for (const replica of this.nodes) {
      const observed = [...this.observed.values()]
      const state = await replica.read()
      const anomaly = state && findAnomalies(state, observed, this.upgrades)
      if (anomaly !== undefined) this.anomalies.push(`${replica.name}: ${anomaly}`)
    }
    if (this.anomalies.length > 0) throw new Error("the audit found an anomaly")
  }

  /** Compares the balances with the acknowledged payments. No operation may be in flight. */
  async auditBalances(): Promise<void> {
    const expected = computeBalances(this.observed.values()).join()
    for (const replica of this.nodes) {
      const actual = (await replica.read())?.balances.join()
      if (actual !== expected)
        this.anomalies.push(`${replica.name}: the balances are ${actual}, expected ${expected}`)
    }
  }

  override canInject(fault: string): boolean {
    return this.machines.canCut || !fault.startsWith("partition")
  }

  /**
   * Excludes from audits the operations that a disaster recovery has legitimately lost. Recovery
   * rebuilds the group from one survivor, and loses whatever completed while that replica was down.
   * @param before the IDs of the operations that completed before the survivor stopped. These are
   * never excluded, because recovery must preserve them.
   * @returns the IDs of the lost operations
   */
  async forgetLost(survivor: BankReplica, before: ReadonlySet<string>) {
    const state = await survivor.read()
    const lost = [...this.observed].flatMap(([id, { outcome }]) =>
      outcome === "done" && !before.has(id) && state?.runs[id] === undefined ? [id] : []
    )
    for (const id of lost) this.observed.delete(id)
    return lost
  }

  /** Checks the invariants until the run ends. @throws Error if an invariant is violated */
  async monitorInvariants(): Promise<never> {
    const violatedSinceMs = new Map<string, number>()
    const check = (violation: string, isViolated: boolean): void => {
      const sinceMs = violatedSinceMs.get(violation) ?? performance.now()
      if (isViolated) violatedSinceMs.set(violation, sinceMs)
      else violatedSinceMs.delete(violation)
      if (performance.now() - sinceMs > STATUS_LAG_MS) throw new Error(violation)
    }
    for (;;) {
      const leaders = this.nodes.filter(({ status, isPaused }) => status.isRunningJob && !isPaused)
      check("two replicas are running the leader's job", leaders.length > 1)
      for (const { name, status, isServing } of this.nodes)
        check(
          `${name} reported ready before it had loaded its state`,
          status.isReady === true && !isServing
        )
      await this.run.sleep(POLL_MS)
    }
  }
}
