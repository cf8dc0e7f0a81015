import * as Cause from "effect/Cause"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { toEffectOutcome } from "../../../protocol/effectOutcome.ts"
import type { EffectFailure, HandlerResult } from "../../../server/engine/types/protocol.ts"

/** Runs the Effect of a handler or an application synchronously. */
type RunEffect = (effect: unknown) => HandlerResult | EffectFailure | "async"

/**
 * Returns a function that runs request handlers' Effects synchronously, with the services in
 * `context` and a `Scope` for each Effect. That function returns "async" for an Effect that waits
 * for real time or I/O, because a seed could not reproduce the outcome of such an Effect.
 */
export const makeEffectRunner = (context: Context.Context<never>): RunEffect => {
  const run = Effect.runSyncExitWith(context)
  return (effect) => {
    const exit = run(Effect.scoped(effect as Effect.Effect<unknown, unknown>))
    const isAsync =
      Exit.isFailure(exit) &&
      exit.cause.reasons.some((it) => Cause.isDieReason(it) && Cause.isAsyncFiberError(it.defect))
    return isAsync ? "async" : toEffectOutcome(exit)
  }
}

export const isEffect = (value: unknown): boolean => Effect.isEffect(value)
