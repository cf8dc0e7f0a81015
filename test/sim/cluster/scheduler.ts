/**
 * Runs promise-based production code deterministically, in virtual time.
 *
 * JavaScript orders microtasks deterministically, so a run can only vary through timers, I/O and
 * randomness. The scheduler fires one virtual event, lets the microtask queue drain, and repeats.
 * `AsyncLocalStorage` attributes all code to a simulated process, and globals.ts uses that process
 * to serve timers, clocks and random numbers.
 *
 * Invariants:
 * - The seed determines every event and its order.
 * - No event of a process fires after the process has been killed.
 */
import { AsyncLocalStorage } from "node:async_hooks"
import { Prng } from "../../../src/base/prng.ts"
import { isError } from "../../../src/base/realm.ts"
import { EventHash } from "../../../src/testing/simulator/time/eventHash.ts"
import { VirtualTime } from "../../../src/testing/simulator/time/virtualTime.ts"

/** A run that needs more events is in a livelock. */
const EVENTS_MAX = 2_000_000
/**
 * The number of events that are queued at once with `setImmediate`. Node.js drains microtasks
 * between immediates, so each event still runs to completion before the next event fires.
 */
const EVENTS_PER_TURN = 256
/** A wait polls often at first, so that the next fault can follow it closely. */
const POLL_MS_MIN = 10
const POLL_MS_MAX = 200
const START_MS = Date.UTC(2030, 0)

const current = new AsyncLocalStorage<SimProcess>()
/** Returns the simulated process whose code is running, or `undefined` outside a simulation. */
export const currentProcess = (): SimProcess | undefined => current.getStore()

export class Scheduler {
  readonly time = new VirtualTime()
  readonly hash = new EventHash()
  readonly random: Prng
  /** Runs the workload, the operator and the fault schedule. It is never killed. */
  readonly driver: SimProcess
  /** The first violation, which ends the run. */
  failure: string | undefined
  /** Called with every log line and warning, for debugging. */
  readonly trace: (line: string) => void
  private skippedMs = 0

  constructor(seed: number, trace?: (line: string) => void) {
    this.random = new Prng(seed)
    this.trace = (line) => trace?.(this.stamp(line))
    this.driver = new SimProcess(this, "the simulator", 0)
  }

  /** Virtual milliseconds since the run began, without the skipped time. */
  get nowMs(): number {
    return this.time.nowMs
  }
  /** The true Unix time in milliseconds. */
  get wallMs(): number {
    return START_MS + this.skippedMs + this.time.nowMs
  }
  /** Advances the wall clock without firing events. Call it only while no replica is running. */
  skip(ms: number): void {
    this.skippedMs += ms
  }

  stamp(line: string): string {
    return `${(this.nowMs / 1_000).toFixed(3)} s: ${line}`
  }
  fail(violation: string): void {
    this.failure ??= violation
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.driver.after(ms, resolve))
  }

  /** Polls `condition` for at most `timeoutMs`, and returns whether it became true. */
  async until(condition: () => boolean | Promise<boolean>, timeoutMs: number): Promise<boolean> {
    const startMs = this.nowMs
    while (!(await condition())) {
      const waitedMs = this.nowMs - startMs
      if (waitedMs >= timeoutMs) return false
      await this.sleep(Math.min(POLL_MS_MAX, POLL_MS_MIN + waitedMs / 20))
    }
    return true
  }

  /** Fires events until `main` resolves or the run fails. Events that remain never fire. */
  run(main: () => Promise<void>): Promise<void> {
    let isDone = false
    this.driver.after(0, () => void main().then(() => (isDone = true), this.driver.crashed))
    return new Promise((resolve) => {
      const step = (): void => {
        if (isDone || this.failure !== undefined) return
        if (this.time.steps >= EVENTS_MAX) this.fail(`livelock: more than ${EVENTS_MAX} events`)
        else if (!this.time.next()) this.fail("deadlock: no event is scheduled")
      }
      const turn = (): void => {
        if (isDone || this.failure !== undefined) return resolve()
        for (let i = 0; i < EVENTS_PER_TURN; i++) setImmediate(step)
        setImmediate(turn)
      }
      turn()
    })
  }
}

/** An operating system process, with its own clocks and random numbers. */
export class SimProcess {
  readonly scheduler: Scheduler
  readonly name: string
  readonly random: Prng
  /** The Unix time at which the process started, according to its machine's clock. */
  readonly timeOrigin: number
  isAlive = true
  private readonly killed = Promise.withResolvers<undefined>()
  private readonly startedMs: number

  constructor(scheduler: Scheduler, name: string, skewMs: number) {
    this.scheduler = scheduler
    this.name = name
    this.random = scheduler.random.fork()
    this.timeOrigin = scheduler.wallMs + skewMs
    this.startedMs = scheduler.nowMs
  }

  get uptimeMs(): number {
    return this.scheduler.nowMs - this.startedMs
  }

  kill(): void {
    this.isAlive = false
    this.killed.resolve(undefined)
  }

  /** Runs `action` in this process, and resolves with `undefined` if the process dies first. */
  async call<A>(action: () => Promise<A>): Promise<A | undefined> {
    const result = await Promise.race([this.run(action), this.killed.promise])
    return this.isAlive ? result : undefined
  }

  /** Runs `action`, and everything that it starts, in this process. */
  run<A>(action: () => A): A {
    return current.run(this, action)
  }

  /** Runs `action` in this process if the process is alive, and reports what the action throws. */
  dispatch(action: () => void): void {
    if (!this.isAlive) return
    try {
      this.run(action)
    } catch (error) {
      this.crashed(error)
    }
  }

  after(delayMs: number, action: () => void): void {
    const { time, hash } = this.scheduler
    time.at(time.nowMs + delayMs, () => {
      hash.int(Math.floor(time.nowMs * 1_000))
      this.dispatch(action)
    })
  }

  /** Reports an exception or a rejection that would have ended a real process. */
  readonly crashed = (error: unknown): void => {
    const text = (isError(error) && error.stack) || String(error)
    if (this.isAlive) this.scheduler.fail(`unhandled error in ${this.name}: ${text}`)
  }
}
