/**
 * The clients of a nemesis run: their loops, their shared history, and their progress.
 *
 * Progress is tracked per learner. In Heterogeneous Paxos, a learner is a party with its own
 * quorums, so one learner can stall while the others continue. Each client acts for one learner.
 * For all other protocols, the clients share a single placeholder learner.
 */
import * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import * as ManagedRuntime from "effect/ManagedRuntime"
import { History, type Operation } from "quorate/testing"
import { Prng } from "../../../src/base/prng.ts"
import type { Report, WriteStats } from "./report.ts"

/** The name under which every workload records its writes. Only writes count as progress. */
export const WRITE = "put"
const IDLE_MS = 20

/** Runs a program as one client, and records the program's operations in the history. */
export type Session<Service> = <A>(program: Effect.Effect<A, unknown, Service>) => Promise<A>

/** Performs a client's next operation. `sequence` counts from 1. */
export type Step = (sequence: number) => Promise<unknown>

/** Continues after a failed operation, which the history records with an unknown outcome. */
export const tolerateFailure = <R>(operation: Effect.Effect<unknown, unknown, R>) =>
  Effect.catch(operation, () => Effect.sleep(IDLE_MS))

/** The part of a run that its clients use. */
interface ClientsRun {
  readonly seed: number
  readonly report: Report
  readonly supervise: (task: Promise<unknown>) => Promise<unknown>
  readonly defer: (finalize: () => unknown) => void
  readonly assertRunning: () => void
  readonly sleep: (ms: number) => Promise<void>
  readonly until: (description: string, condition: () => boolean) => Promise<void>
}

export class Clients {
  readonly history = new History(() => performance.now())
  /** The names of the learners. {@link learnerOf} assigns each client to one of them. */
  learners: ReadonlyArray<string> = ["all clients"]

  private readonly run: ClientsRun
  private loops: ReadonlyArray<Promise<unknown>> = []
  private mode: "running" | "idle" | "stopped" = "running"
  private inFlight = 0

  constructor(run: ClientsRun) {
    this.run = run
  }

  /** Distributes the clients evenly among the learners. */
  learnerOf(client: number): string {
    return this.learners[client % this.learners.length]!
  }

  /** Connects a client. Its connections stay open until the end of the run. */
  connect<Service>(client: number, layer: Layer.Layer<Service, unknown>): Session<Service> {
    const runtime = ManagedRuntime.make(layer)
    this.run.defer(() => runtime.dispose())
    return (program) => runtime.runPromise(this.history.record(client, program))
  }

  /** Starts clients 1 to `count`. Each client repeats its step until {@link stop} is called. */
  start(count: number, makeStep: (client: number, random: Prng) => Step): void {
    const { run } = this
    run.report.history = this.history
    this.loops = Array.from({ length: count }, (_, i) =>
      run.supervise(this.loop(makeStep(i + 1, new Prng(run.seed + i + 1))))
    )
  }

  /** Stops the clients, and waits for their steps in flight. */
  async stop(): Promise<void> {
    this.mode = "stopped"
    await Promise.all(this.loops)
  }

  /** Runs `action` while no client has a request in flight. */
  async whileIdle<A>(action: () => Promise<A>): Promise<A> {
    this.mode = "idle"
    await this.run.until("the clients to become idle", () => this.inFlight === 0)
    const result = await action()
    this.mode = "running"
    return result
  }

  /** Waits until each learner has acknowledged a write that began after this call. */
  async waitForProgress(learners = this.learners): Promise<void> {
    const from = this.history.operations.length
    for (const learner of learners)
      await this.run.until(`an acknowledged write for ${learner}`, () =>
        this.acknowledgedWrites(from).some((it) => this.learnerOf(Number(it.client)) === learner)
      )
  }

  /**
   * Measures the writes that were acknowledged since `sinceMs`, including the longest pause: an
   * interval in which one learner's clients had no write acknowledged.
   *
   * @param availableMs returns the time from which a learner could make progress. Earlier time does
   * not count toward a pause.
   */
  measureWrites(sinceMs: number, availableMs: (learner: string) => number): WriteStats | undefined {
    if (this.loops.length === 0) return undefined
    const writes = this.acknowledgedWrites().filter(({ endedMs }) => endedMs > sinceMs)
    let pauseMs = 0
    for (const learner of this.learners) {
      let previousMs = availableMs(learner)
      const times = writes
        .filter((it) => this.learnerOf(Number(it.client)) === learner && it.endedMs > previousMs)
        .map(({ endedMs }) => endedMs)
        .sort((a, b) => a - b)
      for (const timeMs of [...times, performance.now()]) {
        pauseMs = Math.max(pauseMs, timeMs - previousMs)
        previousMs = timeMs
      }
    }
    const slowestMs = writes.reduce((max, it) => Math.max(max, it.endedMs - it.beganMs), 0)
    return { count: writes.length, slowestMs, pauseMs }
  }

  /** Returns the acknowledged writes, beginning at an index into the history. */
  acknowledgedWrites(from = 0): ReadonlyArray<Operation> {
    const operations = this.history.operations.slice(from)
    return operations.filter((it) => it.outcome.kind === "ok" && it.name === WRITE)
  }

  private async loop(step: Step): Promise<void> {
    let sequence = 0
    while (this.mode !== "stopped") {
      this.run.assertRunning()
      if (this.mode === "idle") {
        await this.run.sleep(IDLE_MS)
        continue
      }
      this.inFlight++
      await step(++sequence)
      this.inFlight--
    }
  }
}
