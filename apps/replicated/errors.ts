/** The error that a command throws to refuse: it changes nothing, and its caller gets the error. */
export class Refused extends Error {
  override readonly name = "Refused"
  /** Programs with Effect find the error by it. */
  readonly _tag = "Refused"
  /** The HTTP status of an answer that tells of it: Fastify and Express send it by themselves. */
  readonly statusCode: number

  constructor(message: string, statusCode = 409) {
    super(message)
    this.statusCode = statusCode
  }
}

/** The leader did not execute a call, because an earlier attempt may have left the history. */
export class Forgotten extends Error {}

/** An error of a command, as logs and messages hold it. */
export interface Failure {
  readonly message: string
  /** 0: the command threw another error than `Refused`. */
  readonly statusCode: number
}
export const failureOf = (error: unknown): Failure => ({
  message: error instanceof Error ? error.message : String(error),
  statusCode: error instanceof Refused ? error.statusCode : 0
})
export const errorOf = ({ message, statusCode }: Failure): Error =>
  statusCode > 0 ? new Refused(message, statusCode) : new Error(message)

/** Nobody answered in time. The command may have run, or may still run. */
export class OutcomeUnknown extends Error {
  override readonly name = "OutcomeUnknown"
  readonly _tag = "OutcomeUnknown"
  readonly statusCode = 504
}
