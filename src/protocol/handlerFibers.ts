/**
 * Runs the Effects that handlers return as fibers, in the context of the node's layer. Each Effect
 * has its own `Scope`, which closes before the engine learns the Effect's outcome.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as References from "effect/References"
import { formatCall, type ReportSubject } from "../server/engine/types/output.ts"
import { type EffectOutcome, RELEASED } from "../server/engine/types/protocol.ts"
import { reportDefect, toEffectOutcome } from "./effectOutcome.ts"
import { Release } from "./release.ts"

export interface HandlerFibersOptions {
  /** The annotations to add to everything that handlers log. */
  readonly annotations: { readonly [name: string]: unknown }
  /** Logs a defect that cannot fail a call, because the call has already ended. */
  readonly onLateDefect: (error: Error) => void
}

export class HandlerFibers {
  private readonly context: Context.Context<never>
  private readonly fibers = new Map<number, Fiber.Fiber<unknown, unknown>>()
  /** The fibers that {@link interrupt} has removed from `fibers` but that have not yet exited. */
  private readonly interrupted = new Set<Fiber.Fiber<unknown, unknown>>()
  private readonly annotations: HandlerFibersOptions["annotations"]
  private readonly onLateDefect: HandlerFibersOptions["onLateDefect"]
  private stopped = false

  constructor(
    context: Context.Context<never>,
    { annotations, onLateDefect }: HandlerFibersOptions
  ) {
    this.annotations = { ...Context.get(context, References.CurrentLogAnnotations), ...annotations }
    this.onLateDefect = onLateDefect
    // `start` adds services for every Effect, which is ten times faster on a flattened context.
    this.context = Context.makeUnsafe(new Map(context.mapUnsafe))
  }

  /**
   * Forks an Effect and passes its result to `onOutcome`. Nothing is reported for an Effect that is
   * ended by {@link interrupt} or {@link stop}.
   *
   * @param token the number by which the engine identifies the Effect
   * @param about the call that the Effect serves, if there is one
   */
  start(
    token: number,
    effect: unknown,
    about: ReportSubject | undefined,
    onOutcome: (outcome: EffectOutcome) => void
  ): void {
    if (this.stopped) return
    const annotations = about ? { ...this.annotations, call: formatCall(about) } : this.annotations
    const annotated = Context.add(this.context, References.CurrentLogAnnotations, annotations)
    const run = Effect.runForkWith(Context.add(annotated, Release, () => onOutcome(RELEASED)))
    const fiber = run(Effect.scoped(effect as Effect.Effect<unknown, unknown>))
    this.fibers.set(token, fiber)
    fiber.addObserver((exit) => {
      if (this.fibers.delete(token)) return onOutcome(toEffectOutcome(exit))
      this.interrupted.delete(fiber)
      reportDefect(exit, this.onLateDefect)
    })
    // The Effect started synchronously inside `run`. If it stopped the node there, `stop` ran
    // before the fiber was in `fibers` and missed it, so interrupt the fiber now.
    if (this.stopped) this.interrupt(token)
  }

  interrupt(token: number): void {
    const fiber = this.fibers.get(token)
    if (fiber === undefined) return
    this.fibers.delete(token)
    this.interrupted.add(fiber)
    fiber.interruptUnsafe()
  }

  /**
   * Interrupts all Effects, and waits for them to finish. It also waits for those that
   * were interrupted earlier, because their finalizers may still need the node's services.
   */
  readonly stop: Effect.Effect<void> = Effect.suspend(() => {
    this.stopped = true
    const fibers = [...this.fibers.values(), ...this.interrupted]
    this.fibers.clear()
    return Fiber.interruptAll(fibers)
  })
}
