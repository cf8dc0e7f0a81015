/**
 * Functions around calls, at clients and at nodes. An interceptor gets a call and `next`, which
 * goes on with it, and returns the result. So it may change the call or the result, reject the
 * call, make it again, or answer it by itself.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import type { ErrorCode } from "../../base/errorCode.ts"
import type { Metadata } from "../../base/metadata.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { CallError } from "../../client/effect/CallError.ts"
import type { Directive, Step } from "../../server/types/directive.ts"
import type { HandlerFunction, MethodSpec, ProtocolSpec } from "../../server/types/protocol.ts"
import type { Class, Protocol } from "../Service.ts"
import type { HandlerError } from "./HandlerError.ts"
import { CurrentInterceptors, compose, type Next } from "./interceptorChain.ts"
import type { Input } from "./method.ts"

export type { Metadata } from "../../base/metadata.ts"

/** A message, or in a `perNode` call a function that makes one for each node. */
export type Request<I> = I | ((node: NodeId) => I | undefined)

export interface Call<Request = any> {
  /** "package.Service/Method" */
  readonly method: string
  readonly request: Request
  readonly metadata: Metadata
}
/** A call of this client. */
export interface ClientCall<Request = any> extends Call<Request> {
  /** The nodes to call. */
  readonly to: ReadonlyArray<NodeId>
  readonly timeoutMs: number
  /** Gets the outcome at each node as it comes, until the call has its answer. */
  readonly onOutcome?: ((outcome: Outcome) => void) | undefined
}
export type Outcome =
  | { readonly node: NodeId; readonly reply: any; readonly metadata: Metadata }
  | { readonly node: NodeId; readonly code: ErrorCode; readonly detail?: string | undefined }
/** A call at a node. */
export interface ServerCall<Request = any> extends Call<Request> {
  /** The client's key, as `call.client` in a handler. Empty: unknown. */
  readonly client: string
}

/** Works at clients and at nodes. `R`: the services that it needs. */
export interface Interceptor<R = never> {
  <C extends Call, A, E>(
    call: C,
    next: (call: C) => Effect.Effect<A, E>
  ): Effect.Effect<A, E | HandlerError, R>
}
export interface ClientInterceptor<R = never> {
  <A>(
    call: ClientCall,
    next: (call: ClientCall) => Effect.Effect<A, CallError>
  ): Effect.Effect<A, CallError | HandlerError, R>
}
/** `next` succeeds with the handler's directives: see {@link mapReply}. */
export interface ServerInterceptor<R = never> {
  (
    call: ServerCall,
    next: (call: ServerCall) => Effect.Effect<Step, HandlerError>
  ): Effect.Effect<Step, HandlerError, R>
}

/** Makes an interceptor for one method of a service. Other calls pass. */
export const forMethod = <Self, M, C, K extends keyof M & string>(
  service: Class<Self, M, C>,
  method: K,
  one: (
    call: Call<Request<Input<M, K>>>,
    next: (call: Call<Request<Input<M, K>>>) => Effect.Effect<any, any>
  ) => Effect.Effect<any, any>
): Interceptor => {
  const { parent, name } = service.descriptor.method[method]!
  const fullName = `${parent.typeName}/${name}`
  return (call, next) => (call.method === fullName ? one(call as any, next as any) : next(call))
}

/** Changes the request of a call, or each one of a `perNode` call. */
export const mapRequest = <I, C>(call: C & Call<Request<I>>, change: (request: I) => I): C => {
  const { request } = call
  if (typeof request !== "function") return { ...call, request: change(request as I) }
  const each = (node: NodeId): I | undefined => {
    const message = (request as (node: NodeId) => I | undefined)(node)
    return message === undefined ? undefined : change(message)
  }
  return { ...call, request: each }
}

// ---------------------------------------------------------------- clients

/**
 * Puts interceptors around all calls of a program, the first outermost, and within those that are
 * there already. Streams are not intercepted.
 */
export const layer = <R = never>(
  ...interceptors: ReadonlyArray<ClientInterceptor<R>>
): Layer.Layer<never, never, R> =>
  Layer.effectContext(
    Effect.contextWith((context: Context.Context<R>) => {
      const provided = interceptors.map(
        (one): ClientInterceptor =>
          (call, next) =>
            Effect.provideContext(one(call, next), context)
      )
      return Effect.map(CurrentInterceptors, (before) =>
        Context.make(CurrentInterceptors, [...before, ...provided])
      )
    })
  ) as Layer.Layer<never, never, R>

/** Puts interceptors around the calls of one Effect, for example around a single call. */
export const around =
  (...interceptors: ReadonlyArray<ClientInterceptor>) =>
  <A, E, R>(effect: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
    Effect.flatMap(CurrentInterceptors, (before) =>
      Effect.provideService(effect, CurrentInterceptors, [...before, ...interceptors])
    )

// ---------------------------------------------------------------- nodes

/**
 * Puts interceptors around the handlers of a protocol's calls, the first outermost. Phases, hooks
 * and streams are not intercepted.
 */
export const protocol = <Self, R, R2 = never>(
  inner: Protocol<Self, R>,
  ...interceptors: ReadonlyArray<ServerInterceptor<R2>>
): Protocol<Self, R | R2> => {
  let spec: ProtocolSpec | undefined
  return {
    "~quorate/Protocol": inner["~quorate/Protocol"] as Protocol<Self, R | R2>["~quorate/Protocol"],
    descriptor: inner.descriptor,
    get spec(): ProtocolSpec {
      spec ??= {
        ...inner.spec,
        methods: inner.spec.methods.map((method) => interceptMethod(inner, method, interceptors))
      }
      return spec
    }
  }
}

const interceptMethod = (
  { descriptor }: Protocol<any, any>,
  method: MethodSpec,
  [first, ...others]: ReadonlyArray<ServerInterceptor<any>>
): MethodSpec => {
  const { methodKind } = descriptor.method[method.name]!
  if (first === undefined || method.call === "phase" || methodKind !== "unary") return method
  const inner = method.handler as HandlerFunction
  const handler: HandlerFunction = (context) => {
    const { message, metadata, call } = context
    const last: Next = ({ request, metadata }: ServerCall) => {
      const result = inner({ ...context, message: request, metadata })
      return Effect.isEffect(result) ? (result as Effect.Effect<Step>) : Effect.succeed(result)
    }
    const client: string = call?.client ?? ""
    const made = { method: method.fullName, request: message, metadata, client }
    // The engine must see the very Effect that may come from `Sequential.perClient`.
    return first(made, compose(others, last))
  }
  return { ...method, handler }
}

/** The reply of an RPC or QUORUM method. */
export interface Reply {
  readonly message: any
  readonly metadata?: Metadata
}
/** Changes the reply among the directives of a handler, if there is one. */
export const mapReply = (step: Step, change: (reply: Reply) => Reply): Step => {
  const one = (directive: Directive): Directive =>
    directive.kind === "reply" ? { ...directive, ...change(directive) } : directive
  return Array.isArray(step) ? step.map(one) : one(step as Directive)
}
