import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import type { Prng } from "../../../base/prng.ts"
import { toEffectOutcome } from "../../../protocol/effectOutcome.ts"
import type { EngineState } from "../../../server/engine/engineState.ts"
import type { EffectFailure, HandlerResult } from "../../../server/engine/types/protocol.ts"
import { START_MS } from "../network/world.ts"
import { makeProgramServices } from "../time/effectServices.ts"
import { type Steps, UserCode } from "../time/userCode.ts"
import { VirtualTime } from "../time/virtualTime.ts"

export const isEffect = (value: unknown): boolean => Effect.isEffect(value)

/** An Effect that sleeps or yields this often is assumed to retry forever. */
const ALONE_STEPS_MAX = 10_000

/**
 * Runs an Effect outside of a simulated node, on a virtual clock of its own.
 * @returns "async" if the Effect performs real I/O or never completes
 */
export function* runAlone(
  effect: unknown,
  context: Context.Context<never>,
  layer: Layer.Layer<never, unknown>,
  random: Pick<Prng, "below">
): Steps<HandlerResult | EffectFailure | "async"> {
  const time = new VirtualTime()
  const virtual = makeProgramServices(
    random,
    () => START_MS + time.nowMs,
    (delayMs, run) => time.after(delayMs, userCode.bind(run))
  )
  const scoped = Effect.scoped(effect as Effect.Effect<unknown, unknown>)
  const provided = Effect.provide(scoped, layer, { local: true })
  let outcome: HandlerResult | EffectFailure | "async" = "async"
  let hasIo = false
  const userCode = new UserCode(() => (hasIo = true))
  try {
    userCode.run("an Effect", () => {
      const fiber = Effect.runForkWith(Context.merge(context, virtual))(provided)
      fiber.addObserver((exit) => (outcome = toEffectOutcome(exit)))
    })
    do {
      while (userCode.mustSettle()) yield
    } while (outcome === "async" && time.steps < ALONE_STEPS_MAX && time.next())
    return hasIo ? "async" : outcome
  } finally {
    userCode.close()
  }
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
