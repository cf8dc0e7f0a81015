/**
 * Generates load and measures it. Real and virtual runs use this code with different clocks.
 *
 * A measurement has a *window*, followed by a *drain*, during which the load continues until the
 * calls of the window have ended:
 * - Throughput counts the calls that succeed in the window, whenever they started.
 * - Latency covers the calls that start in the window, whenever they end, so that it includes the
 *   slowest ones. If a fault strikes as the window opens, it delays the pending calls most, so they
 *   count too. A call that fails or outlasts the drain is *lost*, and its latency is infinite.
 *   Otherwise a system could improve its latency by failing its slowest calls.
 * - Errors and unfinished calls cover every call that was in flight during the window.
 */
import { LIMITS } from "../base/limits.ts"

/** The maximum number of calls in flight. At the limit, an open loop falls behind its schedule. */
export const INFLIGHT_MAX = 50_000
/** A client never makes a call wait while at most half of its session's window is pending. */
const CLIENT_CALLS_MAX = LIMITS.windowCalls / 2
/** The number of overdue calls that an open loop starts before it lets replies in. */
const BURST_MAX = 1_024
/** A timer can be this late on an idle machine, which says nothing about the measured system. */
const TIMER_SLACK_MS = 2
const DRAIN_MS_MIN = 10_000
/** The resolution of `completions`. */
const SLOT_MS = 10

/** A closed loop keeps `inflight` calls pending. With `ratePerSec`, the loop is open instead. */
export interface Load {
  readonly inflight?: number | undefined
  readonly ratePerSec?: number | undefined
  /** The number of clients that share the calls. More are added if a call would have to wait. */
  readonly clients?: number | undefined
}

/**
 * Starts a call, and invokes `done` exactly once.
 * @param client which client must make the call. Clients are needed in the order 0, 1, 2 and so on.
 */
export type Operation = (done: (failed: boolean) => void, client: number) => void

export interface LoadClock {
  readonly nowMs: number
  readonly at: (atMs: number, run: () => void) => void
}

/** What one generator has counted. It can be sent as JSON. */
export interface Tally extends Pick<LoadResult, "completions" | "slowestErrorMs"> {
  readonly seconds: number
  readonly started: number
  readonly operations: number
  readonly errors: number
  readonly unfinished: number
  /** The number of calls in flight at the end of the window. */
  readonly inflight: number
  readonly latencies: ReadonlyArray<readonly [us: number, count: number]>
  /** The number of calls that are missing from `latencies` because they did not succeed. */
  readonly lost: number
}

/**
 * The throughput and latency of a load. Latencies have up to four significant digits, and are
 * NaN if no call started during the measurement. A call that failed or did not finish counts as
 * infinitely slow, so the p99 latency is `Infinity` if more than 1% of the calls did.
 * @inline
 */
export interface LoadResult {
  /** The calls per second that started during the measurement. */
  readonly offeredPerSec: number
  /** The throughput: the calls per second that succeeded during the measurement. */
  readonly opsPerSec: number
  /** The number of calls that succeeded during the measurement. */
  readonly operations: number
  /** The number of calls that were in flight during the measurement and failed. */
  readonly errors: number
  /** The longest time after which such a call failed, or 0 if there are no errors. */
  readonly slowestErrorMs: number
  /** The number of such calls that had not ended after as long again, or at least ten seconds. */
  readonly unfinished: number
  /** The mean latency of the calls that started during the measurement, in microseconds. */
  readonly meanUs: number
  /** The median latency, in microseconds. */
  readonly p50Us: number
  /** The 99th percentile latency, in microseconds. */
  readonly p99Us: number
  /** The 99.9th percentile latency, in microseconds. */
  readonly p999Us: number
  /** The maximum latency, in microseconds. */
  readonly maxUs: number
  /**
   * When calls succeeded, in ascending order and to within 10 ms. The measurement starts at 0, so
   * the warm-up has negative times.
   */
  readonly completions: ReadonlyArray<readonly [ms: number, calls: number]>
}

/** Merges the tallies of generators that ran at the same time. */
export const summarize = (tallies: ReadonlyArray<Tally>): LoadResult => {
  const sum = (get: (tally: Tally) => number) => tallies.reduce((all, it) => all + get(it), 0)
  const buckets = tallies.flatMap(({ latencies }) => latencies).sort(([a], [b]) => a - b)
  const lost = sum(({ lost }) => lost)
  if (lost > 0) buckets.push([Number.POSITIVE_INFINITY, lost])
  const calls = buckets.reduce((all, [, count]) => all + count, 0)
  const percentile = (share: number): number => {
    let left = Math.ceil(share * calls)
    return buckets.find(([, count]) => (left -= count) <= 0)?.[0] ?? Number.NaN
  }
  return {
    offeredPerSec: sum(({ started, seconds }) => started / seconds),
    opsPerSec: sum(({ operations, seconds }) => operations / seconds),
    operations: sum(({ operations }) => operations),
    errors: sum(({ errors }) => errors),
    slowestErrorMs: Math.max(...tallies.map(({ slowestErrorMs }) => slowestErrorMs)),
    unfinished: sum(({ unfinished }) => unfinished),
    meanUs: buckets.reduce((all, [us, count]) => all + us * count, 0) / calls,
    p50Us: percentile(0.5),
    p99Us: percentile(0.99),
    p999Us: percentile(0.999),
    maxUs: percentile(1),
    completions: tallies.flatMap((it) => it.completions).sort(([a], [b]) => a - b)
  }
}

type Stage = "warmup" | "window" | "drain"

interface Call {
  stage: Stage
  readonly sinceMs: number
}

export class LoadGenerator {
  /** The number of calls that have succeeded since the start. */
  succeeded = 0
  readonly pending = new Set<Call>()
  private readonly operation: Operation
  private readonly clock: LoadClock
  private pendingByClient: Array<number> = []
  private readonly counts = { started: 0, operations: 0, errors: 0, unfinished: 0, lost: 0 }
  private slowestErrorMs = 0
  private readonly latencies = new Map<number, number>()
  private readonly completions: Array<[ms: number, calls: number]> = []
  private stage: Stage = "warmup"
  private isStopped = false
  private onDrained: (() => void) | undefined

  constructor(operation: Operation, clock: LoadClock) {
    this.operation = operation
    this.clock = clock
  }

  /** @throws RangeError if the load is invalid */
  start({ inflight = 0, ratePerSec, clients = 1 }: Load): void {
    this.pendingByClient = new Array<number>(clients).fill(0)
    if (ratePerSec !== undefined) {
      if (ratePerSec > 0) return this.runOpenLoop(1000 / ratePerSec, this.clock.nowMs, 0)
      throw new RangeError(`invalid ratePerSec ${ratePerSec}: expected a positive number`)
    }
    if (!(inflight >= 1 && inflight <= INFLIGHT_MAX))
      throw new RangeError(`invalid inflight ${inflight}: expected 1 to ${INFLIGHT_MAX}`)
    for (let i = 0; i < inflight; i++) this.runClosedLoop()
  }

  /** Opens the window. After the drain, starts no more calls and invokes `done`. */
  measure(seconds: number, done: (tally: Tally) => void): void {
    const { clock, counts } = this
    const fromMs = clock.nowMs
    this.stage = "window"
    clock.at(fromMs + 1000 * seconds, () => {
      const [windowMs, inflight] = [clock.nowMs - fromMs, this.pending.size]
      const finish = (): void => {
        if (this.isStopped) return
        this.isStopped = true
        for (const call of this.pending) if (call.stage === "window") counts.lost++
        const { slowestErrorMs } = this
        const [seconds, latencies] = [windowMs / 1000, [...this.latencies]]
        const completions = this.completions.map(([ms, calls]) => [ms - fromMs, calls] as const)
        done({ ...counts, slowestErrorMs, inflight, seconds, latencies, completions })
      }
      this.stage = "drain"
      counts.unfinished = inflight
      this.onDrained = finish
      clock.at(clock.nowMs + (inflight && Math.max(DRAIN_MS_MIN, windowMs)), finish)
    })
  }

  /** Makes the latency of the pending calls count. Call it when the window opens with a fault. */
  includePending(): void {
    for (const call of this.pending) call.stage = "window"
  }

  private runClosedLoop(): void {
    if (this.isStopped) return
    let isSynchronous = true
    this.run(this.clock.nowMs, (failed) => {
      // Calls that end immediately must neither recurse nor keep time from advancing.
      if (isSynchronous || failed) this.clock.at(this.clock.nowMs + 1, () => this.runClosedLoop())
      else this.runClosedLoop()
    })
    isSynchronous = false
  }

  /** Times each call from its scheduled start, which avoids coordinated omission. */
  private runOpenLoop(intervalMs: number, originMs: number, next: number): void {
    if (this.isStopped) return
    const { nowMs } = this.clock
    const end = next + Math.min(BURST_MAX, INFLIGHT_MAX - this.pending.size)
    let dueMs = originMs + next * intervalMs
    for (; dueMs <= nowMs && next < end; dueMs = originMs + ++next * intervalMs)
      this.run(Math.min(nowMs, dueMs + TIMER_SLACK_MS), () => {})
    this.clock.at(dueMs > nowMs ? dueMs : nowMs + 1, () =>
      this.runOpenLoop(intervalMs, originMs, next)
    )
  }

  private run(sinceMs: number, then: (failed: boolean) => void): void {
    const { counts, pendingByClient } = this
    const call = { stage: this.stage, sinceMs }
    const fewest = Math.min(...pendingByClient)
    const client =
      fewest < CLIENT_CALLS_MAX ? pendingByClient.indexOf(fewest) : pendingByClient.push(0) - 1
    pendingByClient[client]!++
    this.pending.add(call)
    if (call.stage === "window") counts.started++
    this.operation((failed) => {
      pendingByClient[client]!--
      this.pending.delete(call)
      if (!failed) this.succeed()
      if (this.stage !== "warmup" && call.stage !== "drain") this.count(call, failed)
      then(failed)
    }, client)
  }

  private succeed(): void {
    this.succeeded++
    if (this.stage === "drain") return
    const last = this.completions.at(-1)
    const { nowMs } = this.clock
    if (last !== undefined && nowMs < last[0] + SLOT_MS) last[1]++
    else this.completions.push([nowMs, 1])
  }

  private count(call: Call, failed: boolean): void {
    const { counts } = this
    if (failed) {
      counts.errors++
      this.slowestErrorMs = Math.max(this.slowestErrorMs, this.clock.nowMs - call.sinceMs)
      if (call.stage === "window") counts.lost++
    } else {
      if (this.stage === "window") counts.operations++
      if (call.stage === "window") this.record(call)
    }
    if (this.stage === "drain" && --counts.unfinished === 0) this.onDrained!()
  }

  private record({ sinceMs }: Call): void {
    const us = 1000 * (this.clock.nowMs - sinceMs)
    let unit = 1
    while (us >= 10_000 * unit) unit *= 10
    const rounded = Math.round(us / unit) * unit
    this.latencies.set(rounded, (this.latencies.get(rounded) ?? 0) + 1)
  }
}
