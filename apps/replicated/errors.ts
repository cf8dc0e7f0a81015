/** The error that a command throws to refuse: it changes nothing, and its caller gets the error. */
export class RejectedError extends Error {
  override readonly name = "RejectedError"
  /** Programs with Effect find the error by it. */
  readonly _tag = "RejectedError"
  /** The HTTP status of an answer that tells of it: Fastify and Express send it by themselves. */
  readonly statusCode: number

  constructor(message: string, statusCode = 409) {
    super(message)
    this.statusCode = statusCode
  }
}

/** The leader did not execute a call, because an earlier attempt may have left the history. */
export class HistoryExpiredError extends Error {}

/** An error of a command, as logs and messages hold it. */
export interface Failure {
  readonly message: string
  /** 0: the command threw another error than `RejectedError`. */
  readonly statusCode: number
}
export const toFailure = (error: unknown): Failure => ({
  message: error instanceof Error ? error.message : String(error),
  statusCode: error instanceof RejectedError ? error.statusCode : 0
})
export const toError = ({ message, statusCode }: Failure): Error =>
  statusCode > 0 ? new RejectedError(message, statusCode) : new Error(message)

/** Nobody answered in time. The command may have run, or may still run. */
export class OutcomeUnknownError extends Error {
  override readonly name = "OutcomeUnknownError"
  readonly _tag = "OutcomeUnknownError"
  readonly statusCode = 504
}
