/**
 * Loads a group with calls, and measures how long they take. The guide "Measure a protocol" has an
 * example.
 */
import { setTimeout as sleep } from "node:timers/promises"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { LoadGenerator, type LoopOptions, type Measurement } from "./loadGenerator.ts"

export interface BenchmarkOptions extends Partial<LoopOptions> {
  /** Measured time, after the warm-up. Default: 5. */
  readonly seconds?: number
}

/** A flat record, so that it makes a line of a CSV file. */
export interface Result extends Measurement {
  readonly opsPerSec: number
  /** User and system time of this process, with the nodes that run in it, for one call. */
  readonly cpuUsPerOp: number
  /** Whether calls became no faster any more before the measured time. */
  readonly warm: boolean
}

/**
 * Runs `call` again and again, and measures it after a warm-up. By default 64 calls are under way,
 * and the warm-up takes 10 seconds at least, and 60 at most: it ends once calls become no faster,
 * because Node compiles a function well only after it has run some thousand times. With
 * `ratePerSec`, the time of a call counts from when it was due. So a node that pauses shows in all
 * calls that it delays.
 */
export const run = <A, E, R>(
  call: Effect.Effect<A, E, R>,
  { seconds = 5, ...options }: BenchmarkOptions = {}
): Effect.Effect<Result, never, R> =>
  Effect.gen(function* () {
    const run = Effect.runForkWith(yield* Effect.context<R>())
    const loop = new LoadGenerator({ inflight: 64, warmupSeconds: 10, ...options }, (done) => {
      run(call).addObserver((exit) => done(Exit.isFailure(exit)))
    })
    const result = Effect.promise(async () => {
      const warm = await loop.warmUp()
      await loop.settle()
      const before = process.cpuUsage()
      loop.startMeasuring()
      await sleep(seconds * 1000)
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
