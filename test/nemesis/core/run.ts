/**
 * One run of a nemesis scenario: its resources, its clients, its injected faults and its verdict.
 *
 * Faults, clients and child processes run concurrently, and any of them can fail the run. The first
 * failure is recorded and aborts every pending `sleep`, which unwinds the other tasks. The
 * finalizers then run whether or not the run passed, so that no child process outlives the run.
 */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { Prng } from "../../../src/base/prng.ts"
import { Clients } from "./clients.ts"
import type { Options } from "./options.ts"
import { Report } from "./report.ts"

export interface Scenario<Values> {
  readonly summary: string
  readonly options: Options<Values>
  /** Runs the nemesis in its own network namespace, so that its clients can reach `Machines`. */
  readonly needsOwnNetwork?: boolean
  /** Starts the processes and the workload, injects faults, and records the checks. */
  readonly run: (run: Run, options: Values) => Promise<void>
}

/** Describes how to measure the pause in writes that a fault caused. */
export interface InjectedFault {
  /** Distinguishes the variants of a fault in the report. */
  readonly variant?: string
  /** The time from which progress was possible. Default: the start of the fault. */
  readonly availableMs?: number
  /**
   * The learners (parties with their own quorums) that could make progress during the fault. For
   * other learners, the pause is measured from the end of the fault. Default: all learners.
   */
  readonly learners?: ReadonlyArray<string>
}
export type FaultResult = Promise<InjectedFault | undefined> | Promise<void>

/** A condition that does not hold within this time counts as a stall, even on a busy machine. */
export const STALL_MS = 60_000
const POLL_MS = 100

export class Run {
  /** Holds group files, data directories and logs. It is kept only if the run fails. */
  readonly dir = mkdtempSync(join(tmpdir(), "quorate-nemesis-"))
  readonly seed: number
  readonly random: Prng
  readonly clients: Clients = new Clients(this)
  readonly report = new Report()

  private readonly ended = new AbortController()
  private readonly failed = Promise.withResolvers<void>()
  private readonly finalizers: Array<() => unknown> = []
  private phase = "startup"

  constructor(seed: number) {
    this.seed = seed
    this.random = new Prng(seed)
  }

  /** Runs `body` until it ends or the run fails, then cleans up. Returns true if the run passed. */
  async execute(body: () => Promise<void>): Promise<boolean> {
    // Stop waiting for `body` as soon as the run fails. It may be blocked on a process that has
    // died, in which case it would never finish.
    await Promise.race([this.supervise(body()), this.failed.promise])
    this.ended.abort()
    for (const finalize of this.finalizers.toReversed()) await finalize()
    if (this.report.passed) rmSync(this.dir, { recursive: true, force: true })
    return this.report.passed
  }

  /** Ends the run. Only the first failure is reported. */
  fail(reason: string): void {
    if (this.ended.signal.aborted) return
    this.report.failure = `${this.phase}: ${reason}`
    this.ended.abort()
    this.failed.resolve()
  }

  /** Fails the run if a concurrent task rejects. */
  supervise(task: Promise<unknown>): Promise<unknown> {
    return task.catch((error: Error) => this.fail(error.message))
  }

  /** Registers a function to call at the end of the run, in reverse order of registration. */
  defer(finalize: () => unknown): void {
    this.finalizers.push(finalize)
  }

  /** @throws Error if the run has ended */
  assertRunning(): void {
    this.ended.signal.throwIfAborted()
  }

  /** Waits for `ms` milliseconds. Rejects when the run ends, which stops every polling loop. */
  sleep(ms: number): Promise<void> {
    return sleep(ms, undefined, { signal: AbortSignal.any([this.ended.signal]) })
  }

  /** Polls `condition` until it holds. @throws Error after `STALL_MS` */
  async until(description: string, condition: () => boolean | Promise<boolean>): Promise<void> {
    const deadlineMs = performance.now() + STALL_MS
    while (!(await condition())) {
      if (performance.now() > deadlineMs)
        throw new Error(`timed out after ${STALL_MS} ms waiting for ${description}`)
      await this.sleep(POLL_MS)
    }
  }

  /** Writes a file into the run's directory, and returns its path. */
  writeJson(name: string, value: object): string {
    const path = join(this.dir, name)
    writeFileSync(path, JSON.stringify(value))
    return path
  }

  /** Injects a fault, waits for `settle`, and adds the fault's effect on writes to the report. */
  async inject(name: string, fault: () => FaultResult, settle?: () => Promise<void>) {
    const { clients } = this
    this.phase = `fault ${name}`
    const beganMs = performance.now()
    const { variant, availableMs = beganMs, learners = clients.learners } = (await fault()) ?? {}
    const endedMs = performance.now()
    await settle?.()
    const writes = clients.measureWrites(beganMs, (learner) =>
      learners.includes(learner) ? availableMs : endedMs
    )
    this.report.addFault(variant ? `${name} (${variant})` : name, endedMs - beganMs, writes)
    this.phase = `after fault ${name}`
  }
}
