/** The errors that end a command. `runCli` maps them to exit codes. */
import * as CliError from "effect/cli/CliError"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"

/** The command line is invalid. The program exits with code 2. */
export class UsageError extends Data.TaggedError("UsageError")<{ readonly message: string }> {
  constructor(problem: string) {
    super({ message: `${problem}; try --help` })
  }
}

/** Like `UsageError`, for an invalid value whose message already says what is expected. */
export const makeUsageError = (message: string) =>
  new CliError.ValidationError({ message: message.replaceAll(/\s*\n\s*/g, " ") })

/** The command failed. The program prints the message and exits with code 1. */
export class CommandError extends Data.TaggedError("CommandError")<{ readonly message: string }> {
  constructor(message: string) {
    super({ message })
  }
}

/** The command failed and has already printed why. The program exits with code 1. */
export class ReportedError extends Data.TaggedError("ReportedError") {}

/** Runs a function that may throw, and fails with the exception's message followed by `hint`. */
export const tryCommand = <A>(run: () => A, hint: string): Effect.Effect<A, CommandError> =>
  Effect.try({
    try: run,
    catch: (error) => new CommandError(`${(error as Error).message}; ${hint}`)
  })

/** 128 plus the number of SIGTERM, as shells expect. */
const EXIT_TERMINATED = 143

/**
 * Keeps an interrupted command, such as an unfinished backup, from reporting success. By default, a
 * program exits with 0 after SIGTERM, which suits a server.
 */
export const failIfInterrupted = <A, E, R>(command: Effect.Effect<A, E, R>) =>
  Effect.onInterrupt(command, () => Effect.sync(() => void (process.exitCode = EXIT_TERMINATED)))

export const NO_QUORUM_HINT = "restart or reconnect these nodes"
