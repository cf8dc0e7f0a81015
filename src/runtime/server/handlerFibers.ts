/** Runs the Effects that handlers return as fibers, in the context of the node's layer. */

import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import { getErrorMessage } from "../../base/errorMessage.ts"
import { DIRECTIVES } from "../../server/handlers/directives.ts"
import { type EffectOutcome, type HandlerResult, RELEASED } from "../../server/types/protocol.ts"
import { HandlerError } from "../protocol/HandlerError.ts"
import { Release } from "../protocol/release.ts"
import { HandlerStreams, OpenStreams } from "./handlerStreams.ts"

export class HandlerFibers {
  private readonly context: Context.Context<never>
  private readonly fibers = new Map<number, Fiber.Fiber<unknown, unknown>>()
  private readonly streams = new OpenStreams()
  private stopped = false

  constructor(context: Context.Context<never>) {
    const withStreams = Context.add(context, HandlerStreams, this.streams)
    // `start` adds a service for every Effect, which is ten times faster on a flattened context.
    this.context = Context.makeUnsafe(new Map(withStreams.mapUnsafe))
  }

  /**
   * Forks an Effect and passes its result to `onOutcome`. Nothing is reported for an Effect that is
   * ended by {@link interrupt} or {@link stop}.
   *
   * @param token the number by which the engine identifies the Effect
   */
  start(token: number, effect: unknown, onOutcome: (outcome: EffectOutcome) => void): void {
    if (this.stopped) return
    const run = Effect.runForkWith(Context.add(this.context, Release, () => onOutcome(RELEASED)))
    const fiber = run(effect as Effect.Effect<HandlerResult, unknown>)
    this.fibers.set(token, fiber)
    fiber.addObserver((exit) => {
      if (!this.fibers.delete(token)) return
      onOutcome(toEffectResult(exit))
    })
    // The Effect started synchronously inside `run`. If it stopped the node there, `stop` ran
    // before the fiber was in `fibers` and missed it, so interrupt the fiber now.
    if (this.stopped) this.interrupt(token)
  }

  interrupt(token: number): void {
    const fiber = this.fibers.get(token)
    this.fibers.delete(token)
    fiber?.interruptUnsafe()
  }

  /** Interrupts all Effects and streams, and waits for them to finish. */
  readonly stop: Effect.Effect<void> = Effect.suspend(() => {
    this.stopped = true
    const fibers = [...this.fibers.values()]
    this.fibers.clear()
    return Effect.andThen(Fiber.interruptAll(fibers), this.streams.stop)
  })

  get count(): number {
    return this.fibers.size
  }
}

const toEffectResult = (exit: Exit.Exit<unknown, unknown>): EffectOutcome => {
  if (Exit.isSuccess(exit)) return exit.value as HandlerResult
  const error = Cause.squash(exit.cause)
  if (error instanceof HandlerError) return DIRECTIVES.fail(error.code, error.detail, error.details)
  return { failure: getErrorMessage(error) }
}
