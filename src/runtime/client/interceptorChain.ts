/** Stores client interceptors in the Effect context, and composes interceptors into a chain. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import type { NodeId } from "../../base/NodeId.ts"
import { CallError } from "../../client/effect/CallError.ts"
import { HandlerError } from "../../protocol/HandlerError.ts"
import type { ClientCall, ClientInterceptor } from "./interceptedCall.ts"

type Next<C, A, E> = (call: C) => Effect.Effect<A, E>
/**
 * Wraps `last` in the interceptors, with the first interceptor outermost. The caller must ensure
 * that the context contains the services that the interceptors require.
 */
export const compose = <C, A, E>(
  interceptors: ReadonlyArray<(call: C, next: Next<C, A, E>) => Effect.Effect<A, E, unknown>>,
  last: Next<C, A, E>
): Next<C, A, E> =>
  interceptors.reduceRight<Next<C, A, E>>(
    (next, interceptor) => (call) =>
      Effect.suspend(() => interceptor(call, next) as Effect.Effect<A, E>),
    last
  )

export const CurrentInterceptors = Context.Reference<ReadonlyArray<ClientInterceptor>>(
  "quorate/Interceptors",
  {
    defaultValue: () => []
  }
)

let cachedLookup: { readonly context: object; readonly found: ReadonlyArray<ClientInterceptor> }
/** Caches the last lookup, because consecutive calls usually have the same context. */
export const getInterceptors = (
  fiber: Fiber.Fiber<unknown, unknown>
): typeof cachedLookup.found => {
  const { context } = fiber
  if (cachedLookup?.context !== context)
    cachedLookup = { context, found: fiber.getRef(CurrentInterceptors) }
  return cachedLookup.found
}

/**
 * Runs a call through the interceptors, each of which sees a rejection as a `CallError`. An
 * interceptor's error says that the call had no effect only if that holds for every run of `next`.
 */
export const interceptCall = <A>(
  interceptors: ReadonlyArray<ClientInterceptor>,
  call: ClientCall,
  last: Next<ClientCall, A, CallError>
): Effect.Effect<A, CallError> => {
  const chain = interceptors.map((interceptor) => (current: ClientCall, next: typeof last) => {
    /** The runs of `next` that may have had an effect. */
    let uncertain = 0
    let hasFailed = false
    let { to } = current
    const run: typeof last = (changed) =>
      Effect.suspend(() => {
        // A forked run must not start after the interceptor has reported the outcome.
        if (hasFailed) return Effect.interrupt
        uncertain++
        to = changed.to
        // Unlike `mapError`, `catch` runs once, even for the several failures of a race.
        return Effect.catch(next(changed), (error) => {
          if (error.tookEffect === "no") uncertain--
          return Effect.fail(error)
        })
      })
    return Effect.mapError(interceptor(current, run), (thrown) => {
      hasFailed = true
      const error = thrown instanceof HandlerError ? toRejection(call.method, thrown) : thrown
      return uncertain > 0 ? markUncertain(error, to) : error
    })
  })
  return compose(chain, last)(call)
}

/**
 * Returns an error whose `tookEffect` is `"maybe"`.
 * @param to the nodes to list if the error lists none. Node 0 stands for unknown nodes.
 */
export const markUncertain = (error: CallError, to: ReadonlyArray<NodeId> = []): CallError => {
  if (error.tookEffect === "maybe") return error
  const pending = (to.length > 0 ? to : [0]).map((node) => ({ node, outcome: "pending" as const }))
  const listed = error.outcomes.length > 0 ? error.outcomes : pending
  return new CallError({ ...error, outcomes: listed.map((it) => ({ ...it, ran: "maybe" })) })
}

const toRejection = (method: string, { code, detail, details }: HandlerError): CallError =>
  new CallError({
    code,
    reason: "handler_failed",
    method,
    needed: 0,
    received: 0,
    outcomes: [],
    detail,
    ...(details.length > 0 && { details })
  })
