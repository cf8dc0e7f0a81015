/**
 * The error for a call that was rejected and did not change the state. Throw it from a command to
 * reject the call; the caller receives the same message and status code. Quorate also uses it, for
 * example for invalid input (status 400) and for a full state (status 507).
 *
 * @example
 * ```ts
 * import { RejectedError } from "quorate/replicated"
 *
 * const withdraw = (account: { balance: number }, amount: number) => {
 *   if (amount > account.balance) throw new RejectedError("insufficient funds", 402)
 *   account.balance -= amount
 * }
 * ```
 */
export class RejectedError extends Error {
  /** The name of the error class. */
  override readonly name = "RejectedError"
  /** The tag that `Effect.catchTag` matches. */
  readonly _tag = "RejectedError"
  /** The HTTP status code for this error. Fastify and Express use it automatically. */
  readonly statusCode: number

  /**
   * Creates a rejection.
   *
   * @param message the reason, which the caller receives
   * @param statusCode the HTTP status code; 409 (Conflict) by default
   */
  constructor(message: string, statusCode = 409) {
    super(message)
    this.statusCode = statusCode
  }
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
}
export const toFailure = (error: unknown): Failure => ({
  message: error instanceof Error ? error.message : String(error),
  statusCode: error instanceof RejectedError ? error.statusCode : 0
})
export const toError = ({ message, statusCode }: Failure): Error =>
  statusCode > 0 ? new RejectedError(message, statusCode) : new Error(message)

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
export class OutcomeUnknownError extends Error {
  /** The name of the error class. */
  override readonly name = "OutcomeUnknownError"
  /** The tag that `Effect.catchTag` matches. */
  readonly _tag = "OutcomeUnknownError"
  /** The HTTP status code for this error: 504 (Gateway Timeout). */
  readonly statusCode = 504
}
