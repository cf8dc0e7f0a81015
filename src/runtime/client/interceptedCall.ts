/** The types that `Interceptor` shares with the client code that runs interceptors. */
import type * as Effect from "effect/Effect"
import type { Code, ErrorCode } from "../../base/errorCode.ts"
import type { Metadata } from "../../base/metadata.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { CallError } from "../../client/effect/CallError.ts"
import type { HandlerError } from "../../protocol/HandlerError.ts"

/**
 * The properties of an intercepted call that are available on both clients and servers.
 * @inline
 */
export interface Call<Request = object> {
  /** The method's full name, in the form `package.Service/Method`. */
  readonly method: string
  /** The request. On a client, it is a function if the call was made with `perNode`. */
  readonly request: Request
  /** The key-value pairs that accompany the call. */
  readonly metadata: Metadata
}

/** An outgoing call, as a client interceptor receives it. To change it, pass a copy to `next`. */
export interface ClientCall<Request = object> extends Call<Request> {
  /** The nodes to call. */
  readonly to: ReadonlyArray<NodeId>
  /** The call's timeout, in milliseconds. */
  readonly timeoutMs: number
  /** Receives each node's reply, stream item or failure as it arrives, until the call ends. */
  readonly onOutcome?: ((outcome: Outcome) => void) | undefined
}

/**
 * One node's response to a call: either its `reply`, or an error `code` with an optional `detail`.
 * A stream also has `opened` and `ended` outcomes. In a Byzantine group, an outcome is only that
 * node's claim.
 * @inline
 */
export type Outcome = {
  /** The ID of the node. */
  readonly node: NodeId
  /** The node's response headers. The values of a repeated name are joined by ", ". */
  readonly headers: Metadata
  /** The node's response trailers, in the same form as the headers. */
  readonly trailers: Metadata
} & (
  | {
      /** The node's decoded reply. */
      readonly reply: object
    }
  | {
      /** Marks the start of a stream that has headers, and carries them before the first item. */
      readonly opened: true
    }
  | {
      /** Marks the successful end of a stream that has headers or trailers, and carries them. */
      readonly ended: true
    }
  | {
      /** The Connect error code with which the call failed on this node. */
      readonly code: Code
      /** The precise reason for the code. */
      readonly reason: ErrorCode
      /** A human-readable explanation of the failure, if there is one. */
      readonly detail?: string | undefined
    }
)

/**
 * An interceptor for outgoing calls.
 *
 * @typeParam R the Effect services that the interceptor requires
 */
export interface ClientInterceptor<R = never> {
  /**
   * Intercepts a call. `next` makes the call and succeeds with the policy's result. Fail with
   * `HandlerError` to reject the call, which the caller sees as a `CallError`.
   *
   * For a call that returns a `Stream`, `next` succeeds once the stream has opened, without waiting
   * for the nodes. Use `onOutcome` to observe the stream's items and errors.
   */
  <A>(
    call: ClientCall,
    next: (call: ClientCall) => Effect.Effect<A, CallError>
  ): Effect.Effect<A, CallError | HandlerError, R>
}
