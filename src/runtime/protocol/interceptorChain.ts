/** Stores client interceptors in the Effect context, and composes interceptors into a chain. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import { CallError } from "../../client/effect/CallError.ts"
import { HandlerError } from "./HandlerError.ts"
import type { ClientCall, ClientInterceptor } from "./interceptedCall.ts"

export type Next = (call: any) => Effect.Effect<any, any>
/** Wraps `last` in the interceptors, with the first interceptor outermost. */
export const compose = (
  interceptors: ReadonlyArray<(call: any, next: any) => Effect.Effect<any, any, any>>,
  last: Next
): Next =>
  interceptors.reduceRight<Next>(
    (next, interceptor) => (call) =>
      Effect.suspend(() => interceptor(call, next) as Effect.Effect<any, any>),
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
export const getInterceptors = (fiber: Fiber.Fiber<any, any>): typeof cachedLookup.found => {
  const { context } = fiber
  if (cachedLookup?.context !== context)
    cachedLookup = { context, found: fiber.getRef(CurrentInterceptors) }
  return cachedLookup.found
}

export const interceptCall = (
  interceptors: ReadonlyArray<ClientInterceptor>,
  call: ClientCall,
  last: (call: ClientCall) => Effect.Effect<unknown, CallError>
): Effect.Effect<unknown, CallError> =>
  Effect.mapError(compose(interceptors, last)(call), (error: CallError | HandlerError) =>
    error instanceof HandlerError ? toCallError(call.method, error) : error
  )

const toCallError = (method: string, { code, detail, details }: HandlerError): CallError =>
  new CallError({
    code,
    reason: "handler_failed",
    method,
    needed: 0,
    received: 0,
    outcomes: [],
    detail,
    details
  })
