/** Connects `Sequential` to the node's per-client queues (src/server/engine/calls/effects.ts). */
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import {
  MAYBE_PER_CLIENT,
  type MaybePerClient,
  PER_CLIENT
} from "../server/engine/types/protocol.ts"

/**
 * The callback behind `Sequential.release`, which lets the node start the client's next Effect. The
 * model checker has none, because it runs each Effect to completion on its own.
 */
export const Release = Context.Reference<(() => void) | undefined>("quorate/Sequential/Release", {
  defaultValue: () => undefined
})

/** Waits for the client's earlier Effects, unless the node has already waited for them. */
export const Turn = Context.Reference<Effect.Effect<void>>("quorate/Sequential/Turn", {
  defaultValue: () => Effect.void
})

/** Whether the current Effect runs inside `Sequential.perClient`. */
export const IsOrdered = Context.Reference<boolean>("quorate/Sequential/IsOrdered", {
  defaultValue: () => false
})

/**
 * Reserves a place in the client's queue for an intercepted call. The place must be reserved when
 * the call arrives, because asynchronous interceptors can reach their handlers in any order.
 */
export const reserveTurn = <A, E, R>(effect: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> => {
  if (PER_CLIENT in effect) return effect
  const makeGated: MaybePerClient[typeof MAYBE_PER_CLIENT] = () => {
    const turn = Deferred.makeUnsafe<void>()
    const open = (): void => void Deferred.doneUnsafe(turn, Effect.void)
    const gated = Effect.flatMap(Release, (release) => {
      if (release === undefined) return effect
      // A released Effect has left the queue, so the node will never signal its turn.
      const leave = (): void => {
        release()
        open()
      }
      return effect.pipe(
        Effect.provideService(Turn, Deferred.await(turn)),
        Effect.provideService(Release, leave)
      )
    })
    return { effect: gated, signal: Effect.sync(open) }
  }
  return Object.assign(
    Effect.suspend(() => effect),
    { [MAYBE_PER_CLIENT]: makeGated }
  )
}

/** Gives up the place that {@link reserveTurn} reserved, unless the handler's Effect needs it. */
export const releaseUnusedTurn = <A, E>(handler: Effect.Effect<A, E>): Effect.Effect<A, E> =>
  PER_CLIENT in handler || MAYBE_PER_CLIENT in handler
    ? handler
    : Effect.withFiber((fiber) => {
        if (!fiber.getRef(IsOrdered)) fiber.getRef(Release)?.()
        return handler
      })
