import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Random from "effect/Random"
import * as Scheduler from "effect/Scheduler"
import type { Prng } from "../../../base/prng.ts"

/**
 * Gives Effects the time and the random numbers of the simulation, so that one seed repeats them.
 * @param sleep default: an Effect that sleeps never goes on
 */
export const makeSimServices = (
  random: Prng,
  nowMs: () => number,
  sleep: Clock.Clock["sleep"] = () => Effect.never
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

/**
 * Gives programs the same, and lets them sleep and take turns.
 * @param later runs a function after a delay, and returns one that cancels this
 */
export const makeProgramServices = (
  random: Prng,
  nowMs: () => number,
  later: (run: () => void, delayMs?: number) => () => void
): Context.Context<never> => {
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
