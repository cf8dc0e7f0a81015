/** Stores client interceptors in the Effect context, and composes interceptors into a chain. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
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
 * Runs a call through the interceptors, each of which sees a rejection as a `CallError`. Whatever
 * they do, an error says that the call had no effect only if that holds for every run of `last`.
 */
export const interceptCall = <A>(
  interceptors: ReadonlyArray<ClientInterceptor>,
  call: ClientCall,
  last: Next<ClientCall, A, CallError>
): Effect.Effect<A, CallError> =>
  Effect.suspend(() => {
    let uncertain = 0
    const run: typeof last = (current) =>
      Effect.suspend(() => {
        uncertain++
        return Effect.mapError(last(current), (error) => {
          if (error.tookEffect === "no") uncertain--
          return error
        })
      })
    const toError = (thrown: CallError | HandlerError): CallError => {
      const error = thrown instanceof HandlerError ? toRejection(call.method, thrown) : thrown
      if (uncertain === 0 || error.tookEffect === "maybe") return error
      const outcomes = call.to.map((node) => ({ node, outcome: "pending", ran: "maybe" }) as const)
      return new CallError({ ...error, outcomes })
    }
    const chain = interceptors.map(
      (interceptor) => (current: ClientCall, next: typeof last) =>
        Effect.mapError(interceptor(current, next), toError)
    )
    return compose(chain, run)(call)
  })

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
