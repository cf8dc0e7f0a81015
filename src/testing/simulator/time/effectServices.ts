import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Random from "effect/Random"
import * as Scheduler from "effect/Scheduler"
import type { Prng } from "../../../base/prng.ts"

/** Returns `Clock` and `Random` services that make Effects reproducible from the seed. */
const makeSimServices = (
  random: Pick<Prng, "below">,
  nowMs: () => number,
  sleep: Clock.Clock["sleep"]
): Context.Context<never> => {
  const nowNanos = (): bigint => BigInt(nowMs()) * 1_000_000n
  return Context.empty().pipe(
    Context.add(Clock.Clock, {
      currentTimeMillisUnsafe: nowMs,
      currentTimeMillis: Effect.sync(nowMs),
      currentTimeNanosUnsafe: nowNanos,
      currentTimeNanos: Effect.sync(nowNanos),
      monotonicTimeNanosUnsafe: nowNanos,
      monotonicTimeNanos: Effect.sync(nowNanos),
      sleep
    }),
    Context.add(Random.Random, {
      nextIntUnsafe: () => random.below(2 ** 32) - 2 ** 31,
      nextDoubleUnsafe: () => (random.below(2 ** 27) * 2 ** 26 + random.below(2 ** 26)) / 2 ** 53
    })
  )
}

/** Schedules a callback after a delay. */
type After = (delayMs: number, run: () => void) => void

/** Returns a version of `after` whose result cancels the callback. */
export const makeCancelable =
  (after: After) =>
  (run: () => void, delayMs = 0): (() => void) => {
    let isCanceled = false
    after(delayMs, () => isCanceled || run())
    return () => {
      isCanceled = true
    }
  }

/** Extends {@link makeSimServices} with sleeping and fiber scheduling in virtual time. */
export const makeProgramServices = (
  random: Pick<Prng, "below">,
  nowMs: () => number,
  after: After
): Context.Context<never> => {
  const later = makeCancelable(after)
  const sleep = (duration: Duration.Duration): Effect.Effect<void> => {
    const ms = Duration.toMillis(duration)
    if (!Number.isFinite(ms)) return Effect.never
    return Effect.callback((resume) =>
      Effect.sync(later(() => resume(Effect.void), Math.ceil(Math.max(0, ms))))
    )
  }
  const scheduler = new Scheduler.MixedScheduler("async", later)
  return Context.add(makeSimServices(random, nowMs, sleep), Scheduler.Scheduler, scheduler)
}
