/** Generates closed-loop or open-loop load, and records the latency of each call. */
import { createHistogram, performance } from "node:perf_hooks"
import { setTimeout as sleep } from "node:timers/promises"

/** The maximum number of calls that an open loop keeps in flight. Further calls count as errors. */
const IN_FLIGHT_MAX = 50_000
const NS_PER_MS = 1e6

export interface Latencies {
  /** The mean latency, in microseconds. */
  readonly meanUs: number
  /** The median latency, in microseconds. */
  readonly p50Us: number
  /** The 99th percentile latency, in microseconds. */
  readonly p99Us: number
  /** The 99.9th percentile latency, in microseconds. */
  readonly p999Us: number
  /** The maximum latency, in microseconds. */
  readonly maxUs: number
}

/** Records durations. Percentiles have three significant digits; the mean and maximum are exact. */
export class LatencyHistogram {
  private readonly histogram = createHistogram({ figures: 3 })
  private maxNs = 0
  private sumNs = 0

  get count(): number {
    return this.histogram.count
  }

  add(ns: number): void {
    // The histogram accepts only positive integers.
    this.histogram.record(Math.max(1, Math.round(ns)))
    this.maxNs = Math.max(this.maxNs, ns)
    this.sumNs += ns
  }

  latencies(): Latencies {
    const us = (percentile: number) =>
      Math.min(this.maxNs, this.histogram.percentile(percentile)) / 1000
    const [meanUs, maxUs] = [this.sumNs / Math.max(1, this.count) / 1000, this.maxNs / 1000]
    return { meanUs, p50Us: us(50), p99Us: us(99), p999Us: us(99.9), maxUs }
  }
}

/** Starts a call, and invokes `done` exactly once. Only a failure may be reported synchronously. */
export type Operation = (done: (failed: boolean) => void) => void

export interface LoopOptions {
  /**
   * The number of calls that a closed loop keeps in flight; at least 1.
   * @defaultValue 64 in `Benchmark.run`
   */
  readonly inflight: number
  /**
   * Selects an open loop, which starts this many calls per second regardless of completions. Calls
   * beyond 50,000 in flight count as errors.
   */
  readonly ratePerSec?: number | undefined
  /**
   * The minimum duration of the warm-up, in seconds. If the throughput does not stabilize, the
   * warm-up lasts up to six times as long.
   */
  readonly warmupSeconds: number
}

/** The minimum concurrency early in the warm-up, which makes V8 optimize hot code sooner. */
const WARMUP_INFLIGHT = 64
const WARMUP_FACTOR_MAX = 6
/** The fraction of `warmupSeconds` that runs at the requested concurrency, at the very end. */
const SETTLE_FRACTION = 0.25
const STEADY_TOLERANCE = 0.05

/** The cumulative number of completed calls, and the time at which it was read. */
type Sample = readonly [ended: number, ms: number]

/**
 * Returns true if the throughput in the last two quarters of the warm-up differs by less than 5%.
 * Comparing consecutive seconds would not suffice: a JVM, for example, keeps speeding up for a
 * minute, but by less than 5% per second.
 */
const isSteady = (samples: ReadonlyArray<Sample>): boolean => {
  const quarter = samples.length >> 2
  const rate = (to: number): number => {
    const [[ended, ms], [endedBefore, msBefore]] = [samples.at(to)!, samples.at(to - quarter)!]
    return (ended - endedBefore) / (ms - msBefore)
  }
  return quarter > 0 && Math.abs(rate(-1) - rate(-1 - quarter)) < STEADY_TOLERANCE * rate(-1)
}

/**
 * Warms up a system with at least 64 calls in flight until its throughput is steady, and then with
 * `inflight` calls.
 * @param load sets the concurrency, and returns the number of calls that have completed so far
 * @returns whether the throughput became steady
 */
export const warmUp = async (
  { inflight, warmupSeconds }: LoopOptions,
  load: (inflight: number) => number | Promise<number>
): Promise<boolean> => {
  const sample = async (): Promise<Sample> => [
    await load(Math.max(inflight, WARMUP_INFLIGHT)),
    performance.now()
  ]
  const samples = [await sample()]
  for (;;) {
    await sleep(1000 * Math.min(1, warmupSeconds / 8))
    samples.push(await sample())
    const seconds = (samples.at(-1)![1] - samples[0]![1]) / 1000
    const steady = isSteady(samples)
    const durationFactor = steady ? 1 : WARMUP_FACTOR_MAX
    if (seconds < (durationFactor - SETTLE_FRACTION) * warmupSeconds) continue
    await load(inflight)
    await sleep(1000 * SETTLE_FRACTION * warmupSeconds)
    return steady
  }
}

/** Issues calls in a closed or an open loop. `Benchmark.run` wraps it in a simpler interface. */
export class LoadGenerator {
  private readonly operation: Operation
  private readonly options: LoopOptions
  private durations = new LatencyHistogram()
  /** The measurement window. A call is measured if it is scheduled to start within the window. */
  private fromMs = Number.POSITIVE_INFINITY
  private toMs = Number.POSITIVE_INFINITY
  private pendingMeasured = 0
  private stopped = false
  private pending = 0
  private inflight = 0
  private completed = 0
  /** The number of failed calls. It includes the warm-up, as any failure taints the results. */
  private errors = 0
  private waiters: Array<() => void> = []

  constructor(options: LoopOptions, operation: Operation) {
    const { inflight, ratePerSec = 1 } = options
    if (!(inflight >= 1 && ratePerSec > 0))
      throw new RangeError(
        `invalid load: expected inflight >= 1 and ratePerSec > 0, got ${inflight} and ${ratePerSec}`
      )
    this.options = options
    this.operation = operation
  }

  /** Issues unmeasured calls, and returns whether the throughput became steady. */
  warmUp(): Promise<boolean> {
    return warmUp(this.options, (inflight) => {
      this.setConcurrency(inflight)
      return this.completed
    })
  }

  /**
   * Applies the requested concurrency, with or without a prior warm-up. Resolves once the pending
   * calls and `inflight` further calls have completed. The warm-up keeps at least 64 calls in
   * flight. Over a WAN, they can take a second to finish, and would slow the first measured calls.
   */
  settle(): Promise<void> {
    const { inflight } = this.options
    const enough = this.completed + this.pending + inflight
    this.setConcurrency(inflight)
    return this.waitUntil(() => this.completed >= enough)
  }

  /** Opens the measurement window. */
  startMeasuring(): void {
    this.durations = new LatencyHistogram()
    this.fromMs = performance.now()
    this.toMs = Number.POSITIVE_INFINITY
  }

  /** Resolves once a measured call has completed or any call has failed. */
  waitForSample(): Promise<void> {
    return this.waitUntil(() => this.durations.count + this.errors > 0)
  }

  /**
   * Closes the window and waits for all measured calls, so that the slowest calls are included. The
   * load continues until `stop`, so that those calls do not complete on an idle system.
   */
  async finishMeasuring(): Promise<Measurement> {
    this.toMs = performance.now()
    await this.waitUntil(() => this.pendingMeasured === 0)
    const { errors, durations, options } = this
    const [operations, latencies] = [durations.count, durations.latencies()]
    const isClosed = options.ratePerSec === undefined && operations > 0
    const elapsedUs = isClosed
      ? (operations * latencies.meanUs) / options.inflight
      : (this.toMs - this.fromMs) * 1000
    return { operations, errors, elapsedUs, ...latencies }
  }

  /** Stops issuing calls, and waits for the calls in flight. */
  stop(): Promise<void> {
    this.stopped = true
    return this.waitUntil(() => this.pending === 0)
  }

  private async waitUntil(condition: () => boolean): Promise<void> {
    while (!condition()) await new Promise<void>((resolve) => this.waiters.push(resolve))
  }

  private setConcurrency(inflight: number): void {
    const { ratePerSec } = this.options
    const hasBegun = this.inflight > 0
    this.inflight = inflight
    if (ratePerSec === undefined) for (let i = this.pending; i < inflight; i++) this.next()
    else if (!hasBegun) this.openLoop(ratePerSec)
  }

  private next(): void {
    if (this.stopped || this.pending >= this.inflight) return
    this.run(performance.now(), () => this.next())
  }

  /** Issues calls on a fixed schedule, and measures latency from each call's scheduled start. */
  private openLoop(ratePerSec: number): void {
    const beganMs = performance.now()
    let begun = 0
    const turn = () => {
      if (this.stopped) return
      const due = Math.floor(((performance.now() - beganMs) * ratePerSec) / 1000)
      for (; begun < due; begun++) {
        if (this.pending < IN_FLIGHT_MAX)
          this.run(beganMs + ((begun + 1) * 1000) / ratePerSec, undefined)
        else this.errors++
      }
      setTimeout(turn, 1)
    }
    turn()
  }

  private run(dueMs: number, onComplete: (() => void) | undefined): void {
    const isMeasured = dueMs >= this.fromMs && dueMs < this.toMs
    let isSynchronous = true
    this.pending++
    if (isMeasured) this.pendingMeasured++
    this.operation((failed) => {
      this.pending--
      this.completed++
      if (isMeasured) this.pendingMeasured--
      if (failed) this.errors++
      else if (isMeasured) this.durations.add((performance.now() - dueMs) * NS_PER_MS)
      if (this.waiters.length > 0) for (const resolve of this.waiters.splice(0)) resolve()
      // A call that fails immediately must neither recurse nor block the event loop.
      if (onComplete !== undefined)
        isSynchronous || failed ? setImmediate(onComplete) : onComplete()
    })
    isSynchronous = false
  }
}

export interface Measurement extends Latencies {
  /** The number of successful calls that were scheduled to start during the measurement. */
  readonly operations: number
  /** The number of failed calls, including those of the warm-up. */
  readonly errors: number
  /**
   * The duration from which the throughput is computed, in microseconds. In a closed loop, it is
   * the sum of the latencies divided by `inflight`, so that calls that complete in bursts do not
   * skew the result at the edges of the measurement.
   */
  readonly elapsedUs: number
}
