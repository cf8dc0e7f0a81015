/** Per-client FIFO ordering for handlers that return Effects. */
import * as Effect from "effect/Effect"
import { PER_CLIENT } from "../server/engine/types/protocol.ts"
import { IsOrdered, Release, Turn } from "./release.ts"

/**
 * Runs a handler's Effect in per-client FIFO order, across all methods. The Effect starts once each
 * of the client's earlier Effects has finished or run {@link release}. The handler must return the
 * result of `perClient` directly, because the node does not recognize it inside another Effect.
 *
 * Server interceptors run without waiting, and the order is that in which the calls arrived.
 *
 * An Effect leaves the queue when its call is canceled or times out. The queue never blocks phase
 * handlers, synchronous handlers or other clients.
 *
 * No order is guaranteed for:
 * - Server-streaming methods.
 * - Calls that a node makes to itself, on behalf of its handlers or of standard gRPC and Connect
 *   clients.
 */
export const perClient = <A, E, R>(effect: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Object.assign(
    Effect.andThen(Effect.flatten(Turn), Effect.provideService(effect, IsOrdered, true)),
    { [PER_CLIENT]: true }
  )

/**
 * Allows the client's next Effect to start while the current {@link perClient} Effect continues.
 * Running it again has no effect.
 */
export const release: Effect.Effect<void> = Effect.map(Release, (letNextRun) => letNextRun?.())
