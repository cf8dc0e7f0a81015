import * as Cause from "effect/Cause"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { DIRECTIVES, type Failure } from "../../../server/handlers/directives.ts"
import type { Step } from "../../../server/types/directive.ts"
import type { HandlerResult } from "../../../server/types/protocol.ts"

/** Runs the Effect of a handler or an application synchronously. */
type RunEffect = (effect: unknown) => HandlerResult | { readonly failure: string } | "async"

/**
 * Returns a function that runs request handlers' Effects synchronously, with the services in
 * `context`. That function returns "async" for an Effect that waits for real time or I/O, because a
 * seed could not reproduce the outcome of such an Effect.
 */
export const makeEffectRunner = (context: Context.Context<never>): RunEffect => {
  const run = Effect.runSyncExitWith(context)
  return (effect) => {
    const exit = run(effect as Effect.Effect<Step, Failure>)
    if (Exit.isSuccess(exit)) return exit.value
    for (const reason of exit.cause.reasons) {
      if (Cause.isFailReason(reason)) {
        return DIRECTIVES.fail(reason.error.code, reason.error.detail, reason.error.details)
      }
      if (Cause.isDieReason(reason) && Cause.isAsyncFiberError(reason.defect)) return "async"
    }
    return { failure: String(Cause.squash(exit.cause)) }
  }
}

export const isEffect = (value: unknown): boolean => Effect.isEffect(value)
