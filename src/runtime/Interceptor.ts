/** Client and server middleware that wraps calls, for authentication, logging or retries. */
import type { DescMethod } from "@bufbuild/protobuf"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import type { CallerIdentity } from "../protocol/context.ts"
import type { HandlerError } from "../protocol/HandlerError.ts"
import type { Protocol } from "../protocol/protocol.ts"
import { releaseUnusedTurn, reserveTurn } from "../protocol/release.ts"
import { makeStreamMethod, type StreamResult } from "../protocol/streamMethod.ts"
import type { Directive, Step } from "../server/engine/types/directive.ts"
import type { HandlerFunction, MethodSpec, ProtocolSpec } from "../server/engine/types/protocol.ts"
import type { CallResponse } from "../wire/status.ts"
import type { Call, ClientInterceptor } from "./client/interceptedCall.ts"
import { CurrentInterceptors, compose } from "./client/interceptorChain.ts"

export type { Metadata } from "../base/metadata.ts"
export type { ClientCall, ClientInterceptor } from "./client/interceptedCall.ts"

/** An incoming call, as a server interceptor receives it. To change it, pass a copy to `next`. */
export interface ServerCall<Request = object> extends Call<Request> {
  /**
   * Identifies the client, like `call.client` in a handler. It is empty if the client is unknown.
   */
  readonly client: string
  /** The caller that a member authenticated, like `call.identity` in a handler. It is read-only. */
  readonly identity: CallerIdentity | undefined
  /** Sets response headers and trailers. It is `undefined` except in `RPC` and `QUORUM` methods. */
  readonly response: CallResponse | undefined
}

/**
 * An interceptor for incoming calls.
 *
 * @typeParam R the Effect services that the interceptor requires
 */
export interface ServerInterceptor<R = never> {
  /**
   * Intercepts a call. `next` runs the handler and succeeds with the directives that the handler
   * returned, such as `reply`, before the node executes them. Change them with {@link mapReply}, or
   * fail with `HandlerError` to reject the call.
   *
   * For a streaming method, `next` succeeds without directives once the stream has opened. The
   * stream's items and its later errors do not pass through the interceptor.
   */
  (
    call: ServerCall,
    next: (call: ServerCall) => Effect.Effect<Step, HandlerError>
  ): Effect.Effect<Step, HandlerError, R>
}

// ---------------------------------------------------------------- clients

/**
 * Installs client interceptors for every call that runs with this layer. The first interceptor is
 * the outermost, and interceptors that are already installed wrap the new interceptors.
 *
 * @example
 * ```ts
 * import { Interceptor } from "quorate"
 *
 * declare const token: string
 *
 * export const Authorization = Interceptor.layer((call, next) =>
 *   next({ ...call, metadata: { ...call.metadata, authorization: token } })
 * )
 * ```
 */
export const layer = <R = never>(
  ...interceptors: ReadonlyArray<ClientInterceptor<R>>
): Layer.Layer<never, never, R> =>
  Layer.effectContext(
    Effect.contextWith((context: Context.Context<R>) => {
      const provided = interceptors.map(
        (interceptor): ClientInterceptor =>
          (call, next) =>
            Effect.provideContext(interceptor(call, next), context)
      )
      return Effect.map(CurrentInterceptors, (installed) =>
        Context.make(CurrentInterceptors, [...installed, ...provided])
      )
    })
  ) as Layer.Layer<never, never, R>

/**
 * Installs client interceptors for the calls that one Effect makes. They run inside any
 * interceptors that are already installed.
 */
export const around =
  (...interceptors: ReadonlyArray<ClientInterceptor>) =>
  <A, E, R>(effect: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
    Effect.flatMap(CurrentInterceptors, (installed) =>
      Effect.provideService(effect, CurrentInterceptors, [...installed, ...interceptors])
    )

// ---------------------------------------------------------------- nodes

/**
 * Returns a protocol whose call handlers are wrapped in server interceptors. The first interceptor
 * is the outermost. They run once for every call, one-way message and stream that a client starts.
 * Phases, hooks and timers are not intercepted.
 */
export const protocol = <Self, R, R2 = never>(
  inner: Protocol<Self, R>,
  ...interceptors: ReadonlyArray<ServerInterceptor<R2>>
): Protocol<Self, R | Exclude<R2, Scope.Scope>> => {
  let spec: ProtocolSpec | undefined
  return {
    "~quorate/Protocol": inner["~quorate/Protocol"],
    descriptor: inner.descriptor,
    get spec(): ProtocolSpec {
      spec ??= {
        ...inner.spec,
        methods: inner.spec.methods.map((method) =>
          interceptMethod(inner.descriptor.method[method.name]!, method, interceptors)
        )
      }
      return spec
    }
  }
}

const interceptMethod = (
  desc: DescMethod,
  method: MethodSpec,
  [first, ...others]: ReadonlyArray<ServerInterceptor<unknown>>
): MethodSpec => {
  if (first === undefined || method.call === "phase") return method
  const intercept = (context: RequestContext, run: (context: RequestContext) => HandlerEffect) => {
    const { message, metadata, response } = context
    const { client, identity } = context.call
    // The handler must not start when an interceptor merely calls `next`. Otherwise it would run
    // before the check in `Effect.andThen(check, next(call))`.
    const runHandler = ({ request, metadata }: ServerCall) =>
      Effect.suspend(() => run({ ...context, message: request, metadata }))
    const serverCall = {
      method: method.fullName,
      request: message,
      metadata,
      client,
      identity,
      response
    }
    // `Sequential.perClient` marks an Effect with a property, and the engine looks for that
    // property on the object that the handler returns. Wrapping the first interceptor's Effect, as
    // `compose` does, would hide the marker, so call that interceptor directly.
    return first(serverCall, compose(others, runHandler))
  }
  const { streamHandler } = method
  if (streamHandler === undefined) {
    const runCall = (context: RequestContext): HandlerEffect => {
      const result = (method.handler as HandlerFunction)(context)
      return releaseUnusedTurn(
        Effect.isEffect(result) ? (result as HandlerEffect) : Effect.succeed(result as Step)
      )
    }
    const handler = (context: RequestContext) => reserveTurn(intercept(context, runCall))
    return { ...method, handler }
  }
  const openStream = (context: RequestContext) => {
    let opened: Stream.Stream<object, HandlerError> | undefined
    const open = Effect.fnUntraced(function* (changed: RequestContext) {
      const result = streamHandler(changed) as StreamResult
      const items = Stream.isStream(result) ? result : yield* result
      // The items are produced after `next` has succeeded, but they may still need the services
      // that an interceptor provided to `next`. An interceptor's own `Scope` will have closed.
      const services = Context.omit(Scope.Scope)(yield* Effect.context<never>())
      opened = Stream.provideContext(items, services)
      return []
    })
    return Effect.map(intercept(context, open), () => opened ?? Stream.die(new Error(NOT_OPENED)))
  }
  return { ...method, ...makeStreamMethod(desc, openStream) }
}

type HandlerEffect = Effect.Effect<Step, HandlerError>
/** The properties of a handler's context that interceptors see. */
interface RequestContext extends Pick<ServerCall, "metadata" | "response"> {
  readonly message: object
  readonly call: Pick<ServerCall, "client" | "identity">
}

const NOT_OPENED = "an interceptor succeeded without opening the stream; run next(call) or fail"

/**
 * The reply of an `RPC` or `QUORUM` method, as {@link mapReply} passes it to its callback.
 * @inline
 */
interface Reply<Message = object> {
  /** The response message. */
  readonly message: Message
}
/**
 * Transforms the `reply` directives in a handler's result, and leaves other directives unchanged.
 *
 * @typeParam Message the method's response type. It is not checked, so test `call.method` first.
 */
export const mapReply = <Message extends object = object>(
  step: Step,
  change: (reply: Reply<Message>) => Reply<Message>
): Step => {
  if (Array.isArray(step)) return step.map((part) => mapReply(part, change))
  const directive = step as Directive
  return directive.kind === "reply"
    ? { ...directive, ...change(directive as Reply as Reply<Message>) }
    : directive
}
