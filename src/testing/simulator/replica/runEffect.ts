import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Layer from "effect/Layer"
import type { Prng } from "../../../base/prng.ts"
import { toEffectOutcome } from "../../../protocol/effectOutcome.ts"
import type { EngineState } from "../../../server/engine/engineState.ts"
import type { EffectFailure, HandlerResult } from "../../../server/engine/types/protocol.ts"
import { START_MS } from "../network/world.ts"
import { makeProgramServices } from "../time/effectServices.ts"
import { UserCode } from "../time/userCode.ts"
import { VirtualTime } from "../time/virtualTime.ts"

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

/** An Effect that sleeps or yields this often is assumed to retry forever. */
const ALONE_STEPS_MAX = 10_000

/** Like {@link makeEffectRunner}, but each Effect can sleep, on a virtual clock of its own. */
export const makeIsolatedRunner =
  (
    context: Context.Context<never>,
    layer: Layer.Layer<never, unknown>,
    random: Pick<Prng, "below">
  ): RunEffect =>
  (effect) => {
    const time = new VirtualTime()
    const virtual = makeProgramServices(
      random,
      () => START_MS + time.nowMs,
      (delayMs, run) => time.after(delayMs, run)
    )
    const scoped = Effect.scoped(effect as Effect.Effect<unknown, unknown>)
    const provided = Effect.provide(scoped, layer, { local: true })
    let outcome: ReturnType<RunEffect> = "async"
    let hasIo = false
    const userCode = new UserCode(() => (hasIo = true))
    userCode.run("an Effect", () => {
      const fiber = Effect.runForkWith(Context.merge(context, virtual))(provided)
      fiber.addObserver((exit) => (outcome = toEffectOutcome(exit)))
      while (outcome === "async" && time.steps < ALONE_STEPS_MAX && time.next());
    })
    userCode.close()
    // A promise cannot settle here, so it would lose every race against a timeout.
    return userCode.mustSettle() || hasIo ? "async" : outcome
  }

/** Names the handler whose Effect runs under this token, and returns its call if it has one. */
export const findHandler = ({ effects, pendingEffects }: EngineState, token: number) => {
  const run = pendingEffects.running.get(token)?.run
  if (run !== undefined) {
    const { method, instance } = run.received
    const call = { session: instance.lane.key, index: instance.index }
    return { name: `${method.spec.name}.${run.rule.name}`, call, isPhase: true }
  }
  const invocation = effects.byToken.get(token)
  const call = invocation?.call && {
    session: invocation.call.session.key,
    index: invocation.call.index
  }
  return { name: invocation?.method.spec.name ?? "apply", call, isPhase: false }
}
