/** The runner that all command-line programs share: parsing, errors, exit codes and signals. */

import * as Console from "effect/Console"
import * as CliConfig from "effect/cli/CliConfig"
import * as CliError from "effect/cli/CliError"
import * as CliOutput from "effect/cli/CliOutput"
import * as Command from "effect/cli/Command"
import * as GlobalFlag from "effect/cli/GlobalFlag"
import * as Effect from "effect/Effect"
import * as FileSystem from "effect/FileSystem"
import * as Layer from "effect/Layer"
import * as Path from "effect/Path"
import { ChildProcessSpawner, make as makeSpawner } from "effect/process/ChildProcessSpawner"
import * as Stdio from "effect/Stdio"
import * as Terminal from "effect/Terminal"
import { VERSION } from "quorate"
import { runMain } from "quorate/platform-node"
import { isError } from "../../src/base/realm.ts"
import { isRemoval } from "../../src/group/errors.ts"
import { formatFatalError } from "../../src/runtime/telemetry/environment.ts"
import { ReportedError, UsageError } from "./errors.ts"
import { findInvalidUtf8 } from "./quoting.ts"

const EXIT_FAILED = 1
const EXIT_USAGE = 2

export const EXIT_CODES_HELP =
  "Exits with 0 on success, 1 if the command fails, and 2 if the command line is invalid."

/**
 * Runs a command with the process's arguments, then exits. SIGINT and SIGTERM interrupt the
 * command, as described for `runMain`.
 * @param binaryHint tells the user how to pass data that is not valid UTF-8
 */
export const runCli = <Name extends string, Input, Context, E>(
  command: Command.Command<Name, Input, Context, E, never>,
  binaryHint?: string
): void =>
  Effect.gen(function* () {
    const args = process.argv.slice(2)
    const problem = findInvalidUtf8(args, binaryHint)
    return yield* problem === undefined ? runArgs(command, args) : new UsageError(problem)
  }).pipe(
    toExitCode,
    // A successful command may have set its own exit code.
    Effect.map((code) => {
      if (code !== 0) process.exitCode = code
    }),
    runMain
  )

/** Returns a program's exit code, and prints its error on one line if it fails. */
export const toExitCode = <E>(program: Effect.Effect<void, E>): Effect.Effect<number> =>
  Effect.matchEffect(program, {
    onSuccess: () => Effect.succeed(0),
    onFailure: (error) => {
      if (error instanceof ReportedError) return Effect.succeed(EXIT_FAILED)
      if (!isError(error) || error.message === "") return Effect.die(error)
      const isUsage = error instanceof UsageError || CliError.isCliError(error)
      const line = formatFatalError(error.message, process.env)
      const failed = isUsage ? EXIT_USAGE : EXIT_FAILED
      return Effect.as(Console.error(line), isRemoval(error) ? 0 : failed)
    }
  })

/** Parses `args` and runs the command that they select. A parse error becomes a `UsageError`. */
export const runArgs = <Name extends string, Input, E, R, Context>(
  command: Command.Command<Name, Input, Context, E, R>,
  args: ReadonlyArray<string>
) =>
  Command.runWith(command, { version: VERSION })(args).pipe(
    Effect.catchIf(isShowHelp, ({ errors: [first] }) =>
      first === undefined ? Effect.void : new UsageError(first.message.replaceAll(/\s*\n\s*/g, " "))
    ),
    Effect.provide(CLI_SERVICES)
  )

const isShowHelp = (error: unknown): error is CliError.ShowHelp =>
  error instanceof CliError.ShowHelp

const unused = Effect.die("commands do not use prompts or the process spawner of effect/cli")

/** Stubs for the services that effect/cli requires. No command uses a feature that calls them. */
const PLATFORM = Layer.mergeAll(
  FileSystem.layerNoop({}),
  Path.layer,
  Stdio.layerTest({}),
  Layer.succeed(
    ChildProcessSpawner,
    makeSpawner(() => unused)
  ),
  Layer.succeed(
    Terminal.Terminal,
    Terminal.make({
      columns: Effect.succeed(0),
      rows: Effect.succeed(0),
      size: unused,
      readInput: unused,
      readLine: unused,
      display: () => unused
    })
  )
)
const CLI_SERVICES = Layer.mergeAll(
  PLATFORM,
  CliConfig.layer({ builtIns: [GlobalFlag.Help, GlobalFlag.Version, GlobalFlag.Completions] }),
  // Report an invalid command line with a one-line error instead of the whole help.
  CliOutput.layerPresenter({
    present: (event) =>
      event._tag === "InvalidInvocation" ? Effect.void : CliOutput.defaultPresenter.present(event)
  })
)
