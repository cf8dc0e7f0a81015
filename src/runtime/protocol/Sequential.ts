import * as Effect from "effect/Effect"
import { PER_CLIENT } from "../../server/types/protocol.ts"
import { Release } from "./release.ts"

/**
 * Runs the Effect of a handler once all earlier ones of the same client, in any method, have ended
 * or run {@link release}. Without it they run at once. One-way messages on unary calls have no
 * order, and neither have calls that a node makes at itself: for its handlers, or plain clients.
 *
 * An Effect leaves its place when its client cancels the call, and at the deadline. Phases, other
 * clients, and handlers that return directives never wait.
 */
export const perClient = <A, E, R>(effect: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Object.assign(
    Effect.suspend(() => effect),
    { [PER_CLIENT]: true }
  )

/** In an Effect of {@link perClient}: lets the next one begin now. Does nothing the second time. */
export const release: Effect.Effect<void> = Effect.map(Release, (letNextRun) => letNextRun())
