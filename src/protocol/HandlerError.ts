import type { DescMessage, MessageShape } from "@bufbuild/protobuf"
import * as Schema from "effect/Schema"
import { CODES, type Code } from "../base/errorCode.ts"
import { CallError, ErrorDetails } from "../client/effect/CallError.ts"
import { type ErrorDetailInit, encodeDetail, findDetails } from "../wire/status.ts"

/** The fields that `HandlerError.from` reads from a `ConnectError`. */
interface ConnectFailure {
  readonly code: number
  readonly rawMessage: string
  readonly details: ReadonlyArray<ErrorDetailInit>
}

/**
 * The only error with which a handler's Effect may fail. It has the same result as returning
 * `fail(…)` from a synchronous handler: the failure is final on this node, and the client does not
 * retry the call, whatever the code. A Quorate client receives a `CallError` with the same `code`,
 * `detail` and `details`, and a standard client receives a `ConnectError`.
 *
 * The class is also a `Schema`, so it can be encoded and decoded.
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
export class HandlerError extends Schema.TaggedError<HandlerError>()("HandlerError", {
  /** The Connect error code that the client receives. */
  code: Schema.Literals(CODES),
  /** A human-readable explanation. Beyond 512 bytes of UTF-8, it is truncated and ends in "…". */
  detail: Schema.String,
  /** The encoded error details, which may take up 4 KiB. */
  details: ErrorDetails
}) {
  /**
   * Creates an error. Each of the optional `details` is a Protobuf message that describes the error
   * to programs, in the form `{ desc: RetryInfoSchema, value: { … } }`.
   */
  constructor(fields: {
    readonly code: Code
    readonly detail: string
    readonly details?: ReadonlyArray<ErrorDetailInit> | undefined
  }) {
    super({ ...fields, details: fields.details?.map(encodeDetail) ?? [] })
  }

  /**
   * Converts the `CallError` or `ConnectError` of a nested call, so that a handler can pass it on
   * to its own client. The result has the same code, text and details, but no headers or trailers.
   * If the nested call failed because a policy or a codec threw, the exception's text is omitted.
   *
   * @example
   * ```ts
   * import { Effect } from "effect"
   * import { type CallError, HandlerError } from "quorate"
   *
   * declare const nestedCall: Effect.Effect<string, CallError>
   *
   * export const inHandler = Effect.mapError(nestedCall, HandlerError.from)
   * ```
   */
  static from(error: CallError | ConnectFailure): HandlerError {
    const { details } = error
    if (!(error instanceof CallError)) {
      const code = CODES[error.code - 1] ?? "unknown"
      return new HandlerError({ code, detail: error.rawMessage, details })
    }
    if (error.reason === "internal")
      return new HandlerError({ code: error.code, detail: `nested call to ${error.method} failed` })
    const handlerDetail = error.reason === "handler_failed" ? error.detail : undefined
    return new HandlerError({ code: error.code, detail: handlerDetail ?? error.message, details })
  }

  /** Returns the details of one message type, decoded. */
  findDetails<Desc extends DescMessage>(desc: Desc): Array<MessageShape<Desc>> {
    return findDetails(this.details, desc)
  }

  /** The error in the form `[code] detail`. */
  override get message(): string {
    return `[${this.code}] ${this.detail}`
  }
}
