/** Adapts the commands of `quorate`, which are plain functions, to Effect. */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import { CommandError, failIfInterrupted, UsageError } from "./errors.ts"

/** The text that a successful command prints. It ends with a newline. */
export interface Output {
  readonly stdout?: string
}

/**
 * Turns a function into a command handler that prints the function's output. The function reports
 * failure by throwing a `CommandError` or a `UsageError`; any other exception is a defect.
 */
export const toHandler =
  <Input>(run: (input: Input) => Output | Promise<Output>) =>
  (input: Input): Effect.Effect<void, CommandError | UsageError> =>
    Effect.suspend(() => {
      const output = run(input)
      return output instanceof Promise ? Effect.promise(() => output) : Effect.succeed(output)
    }).pipe(
      Effect.catchDefect((error) =>
        error instanceof CommandError || error instanceof UsageError
          ? Effect.fail(error)
          : Effect.die(error)
      ),
      // `Console` appends the final newline.
      Effect.flatMap(({ stdout }) => (stdout ? Console.log(stdout.slice(0, -1)) : Effect.void)),
      failIfInterrupted
    )
