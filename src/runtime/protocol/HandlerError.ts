import * as Data from "effect/Data"
import type { FailCode } from "../../base/errorCode.ts"

/**
 * The only error with which a handler's Effect may fail. It has the same result as returning
 * `fail(…)` from a synchronous handler: the failure is final on this node, and the client does not
 * retry the call, whatever the code. The client finds `code` and `detail` in `CallError.outcomes`.
 *
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import { HandlerError } from "quorate"
 *
 * declare const values: ReadonlyMap<string, string>
 *
 * export const lookUp = (key: string): Effect.Effect<string, HandlerError> => {
 *   const value = values.get(key)
 *   return value === undefined
 *     ? Effect.fail(new HandlerError({ code: "not_found", detail: `unknown key "${key}"` }))
 *     : Effect.succeed(value)
 * }
 * ```
 */
export class HandlerError extends Data.TaggedError("HandlerError")<{
  /** The error code that the client receives. */
  readonly code: FailCode
  /** A human-readable explanation, which is sent to the client. */
  readonly detail: string
}> {
  /** The error in the form `[code] detail`. */
  override get message(): string {
    return `[${this.code}] ${this.detail}`
  }
}
