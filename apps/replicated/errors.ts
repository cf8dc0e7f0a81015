import * as Schema from "effect/Schema"
import { CODES, type Code, HTTP_STATUS } from "../../src/base/errorCode.ts"

/**
 * The error for a call that was rejected and did not change the state. Throw it from a command to
 * reject the call; the caller receives the same message, code and status code. Quorate also uses
 * it, for example for invalid input (`invalid_argument`) and for a full state
 * (`resource_exhausted`). If a command throws anything else, the caller receives a generic `Error`,
 * and the exception goes to the replica's `logger`.
 *
 * @example
 * ```ts
 * import { RejectedError } from "quorate/replicated"
 *
 * const withdraw = (account: { balance: number }, amount: number) => {
 *   if (amount > account.balance) {
 *     throw new RejectedError("insufficient funds", "failed_precondition")
 *   }
 *   account.balance -= amount
 * }
 * ```
 */
export class RejectedError extends Schema.TaggedError<RejectedError>()("RejectedError", {
  /** The reason for the rejection. */
  message: Schema.String,
  /** The Connect error code. */
  code: Schema.Literals(CODES),
  /** The HTTP status code for this error. Fastify and Express use it automatically. */
  statusCode: Schema.Number
}) {
  /**
   * Creates a rejection.
   *
   * @param message the reason, which the caller receives, or else all of the error's fields
   * @param code a Connect error code or an HTTP status code, from which the error derives the
   * other; `"aborted"` (409) by default
   */
  constructor(message: string | Rejection, code: Code | number = "aborted") {
    super(typeof message === "object" ? message : { message: `${message}`, ...getCodes(code) })
  }
}
/** The fields of a {@link RejectedError}. */
interface Rejection {
  readonly message: string
  readonly code: Code
  readonly statusCode: number
}

const getCodes = (code: Code | number): Omit<Rejection, "message"> =>
  typeof code === "number"
    ? { code: fromHttpStatus(code), statusCode: code }
    : { code, statusCode: HTTP_STATUS[code] }

const fromHttpStatus = (status: number): Code =>
  CODE_BY_HTTP_STATUS[status] ?? (status < 500 ? "failed_precondition" : "internal")
const CODE_BY_HTTP_STATUS: { readonly [status: number]: Code } = {
  400: "invalid_argument",
  401: "unauthenticated",
  403: "permission_denied",
  404: "not_found",
  409: "aborted",
  413: "resource_exhausted",
  422: "invalid_argument",
  429: "resource_exhausted",
  499: "canceled",
  501: "unimplemented",
  503: "unavailable",
  504: "deadline_exceeded",
  507: "resource_exhausted"
}

/**
 * The leader refused to execute a call, because its history of recent calls no longer reaches back
 * far enough to show whether an earlier attempt was executed.
 */
export class HistoryExpiredError extends Error {}

/** A command's error, in the form that log entries and messages carry. */
export interface Failure {
  readonly message: string
  /** The status code of a `RejectedError`, or 0 for any other error. */
  readonly statusCode: number
  /** The code of a `RejectedError`, unless it follows from the status code. */
  readonly code?: string
}
/** Serializes an error. Pass exceptions through {@link hideException} first. */
export const toFailure = (error: Error): Failure => {
  if (!(error instanceof RejectedError)) return { message: error.message, statusCode: 0 }
  const { message, code, statusCode } = error
  return { message, statusCode, ...(code !== fromHttpStatus(statusCode) && { code }) }
}
export const toError = ({ message, statusCode, code }: Failure): Error =>
  statusCode > 0
    ? new RejectedError(message, CODES.find((it) => it === code) ?? statusCode)
    : new Error(message)

/** Receives an exception of the service's code, and a line that says where it occurred. */
export type ExceptionHandler = (line: string, thrown: unknown) => void

/**
 * Returns the error that a caller may see when the service's code has thrown. A `RejectedError` is
 * deliberate and passes unchanged. Any other value goes to `warn`, and the caller receives a fixed
 * message. This also applies to a caller in the same process, because web frameworks send an
 * error's message to the end user, and because the result must not depend on who is the leader.
 */
export const hideException = (
  kind: "command" | "schema" | "migration",
  name: string,
  thrown: unknown,
  warn: ExceptionHandler
): Error => {
  if (thrown instanceof RejectedError) return thrown
  // A faulty client can choose the name, and must not be able to forge or flood log entries.
  const escaped = JSON.stringify(name.slice(0, NAME_LENGTH_MAX)).slice(1, -1)
  warn(`${kind} ${UNEXPECTED_ERROR}: ${escaped}`, thrown)
  return new Error(`${kind} "${name}" failed with an internal error; see the replicas' warnings`)
}
const NAME_LENGTH_MAX = 200
export const UNEXPECTED_ERROR = "threw an unexpected error"

/**
 * The error for a call that timed out or was cut short before its result arrived. The command may
 * have been executed, or may be executed later. To retry safely, pass the same idempotency key with
 * every attempt.
 *
 * @example
 * ```ts
 * import { type CallOptions, OutcomeUnknownError } from "quorate/replicated"
 *
 * declare const node: { add: (amount: number, options?: CallOptions) => Promise<number> }
 *
 * const options = { idempotencyKey: crypto.randomUUID() }
 * const total = await node.add(2, options).catch((error) => {
 *   if (error instanceof OutcomeUnknownError) return node.add(2, options)
 *   throw error
 * })
 * ```
 */
export class OutcomeUnknownError extends Schema.TaggedError<OutcomeUnknownError>()(
  "OutcomeUnknownError",
  {
    /** What happened to the call. */
    message: Schema.String,
    /** The Connect error code, which is always `unknown`. */
    code: Schema.Literal("unknown"),
    /** The HTTP status code for this error: 504 (Gateway Timeout). */
    statusCode: Schema.Literal(504)
  }
) {
  /** Creates the error from its message. */
  constructor(message: string | { readonly message: string }) {
    const text = typeof message === "string" ? message : message.message
    super({ message: text, code: "unknown", statusCode: 504 })
  }
}
