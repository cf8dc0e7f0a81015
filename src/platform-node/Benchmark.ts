/** A load generator that measures the throughput and latency of a running group. */
import { setTimeout as sleep } from "node:timers/promises"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { DELAY_MS_MAX, formatDuration, toMillis } from "../runtime/duration.ts"
import { LoadGenerator, type LoopOptions, type Measurement } from "./loadGenerator.ts"

/**
 * The load and the duration of a benchmark.
 * @inline
 */
interface BenchmarkOptions extends Partial<Omit<LoopOptions, "warmupSeconds">> {
  /**
   * The minimum duration of the warm-up. If the throughput does not stabilize, the warm-up lasts up
   * to six times as long.
   * @defaultValue `"10 seconds"`
   */
  readonly warmup?: Duration.Input
  /**
   * The duration of the measurement that follows the warm-up.
   * @defaultValue `"5 seconds"`
   */
  readonly duration?: Duration.Input
}

/** The result of a benchmark: a flat record that can be written as a CSV row. */
export interface Result extends Measurement {
  /** The throughput, in successful calls per second. */
  readonly opsPerSec: number
  /**
   * The user and system CPU time of this process per call, in microseconds. It includes any nodes
   * that run in this process.
   */
  readonly cpuUsPerOp: number
  /** Whether the throughput stabilized during the warm-up. If not, raise `warmup`. */
  readonly warm: boolean
}

/**
 * Runs `call` repeatedly and measures its throughput and latency. The measurement starts after a
 * warm-up, which lasts until the throughput is stable so that JIT compilation does not distort it.
 *
 * By default, a closed loop keeps 64 calls in flight. With `ratePerSec`, an open loop measures each
 * latency from the call's scheduled start, which avoids coordinated omission.
 *
 * @param call one client operation. Failures are counted in `errors` and do not stop the benchmark.
 * @param options the load and the duration
 * @returns an Effect that succeeds with the measurement. Invalid options cause a defect.
 * @example
 * ```ts
 * import { Console, Effect } from "effect"
 * import { Benchmark, NodeGroup, runMain } from "quorate/platform-node"
 * import { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"
 *
 * const call = ReliableBroadcast.use((client) => client.broadcast({ text: "a" }))
 *
 * Benchmark.run(call, { inflight: 16, duration: "10 seconds" }).pipe(
 *   Effect.tap(({ opsPerSec, p99Us }) => Console.log({ opsPerSec, p99Us })),
 *   Effect.provide(ReliableBroadcast.layer),
 *   Effect.provide(NodeGroup.layerFile("group.json")),
 *   runMain
 * )
 * ```
 */
export const run = <A, E, R>(
  call: Effect.Effect<A, E, R>,
  { warmup = "10 seconds", duration = "5 seconds", ...options }: BenchmarkOptions = {}
): Effect.Effect<Result, never, R> =>
  Effect.gen(function* () {
    const warmupSeconds = parseMillis("warmup", warmup) / 1000
    const durationMs = parseMillis("duration", duration)
    const run = Effect.runForkWith(yield* Effect.context<R>())
    const loop = new LoadGenerator({ inflight: 64, warmupSeconds, ...options }, (done) => {
      run(call).addObserver((exit) => done(Exit.isFailure(exit)))
    })
    const result = Effect.promise(async () => {
      const warm = await loop.warmUp()
      await loop.settle()
      const before = process.cpuUsage()
      loop.startMeasuring()
      await sleep(durationMs)
      await loop.waitForSample()
      const measured = await loop.finishMeasuring()
      const { user, system } = process.cpuUsage(before)
      const { operations, elapsedUs } = measured
      return {
        opsPerSec: (operations * 1e6) / elapsedUs,
        cpuUsPerOp: (user + system) / Math.max(1, operations),
        warm,
        ...measured
      }
    })
    return yield* Effect.ensuring(
      result,
      Effect.promise(() => loop.stop())
    )
  })

/** @throws RangeError if `duration` is malformed, negative or too long */
const parseMillis = (option: string, duration: Duration.Input): number => {
  const millis = toMillis(duration)
  if (millis >= 0 && millis <= DELAY_MS_MAX) return millis
  throw new RangeError(
    `invalid ${option} ${formatDuration(duration)}: expected 0 to ${DELAY_MS_MAX} ms`
  )
}
