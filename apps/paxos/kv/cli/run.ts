/** Runs words as a command, on the command line and in the shell. */
import * as CliConfig from "effect/cli/CliConfig"
import * as CliError from "effect/cli/CliError"
import * as CliOutput from "effect/cli/CliOutput"
import * as Command from "effect/cli/Command"
import * as GlobalFlag from "effect/cli/GlobalFlag"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import * as FileSystem from "effect/FileSystem"
import * as Layer from "effect/Layer"
import * as Path from "effect/Path"
import { ChildProcessSpawner, make as makeSpawner } from "effect/process/ChildProcessSpawner"
import * as Stdio from "effect/Stdio"
import * as Terminal from "effect/Terminal"
import { VERSION } from "quorate"

/** The words are no command. */
export class UsageError extends Data.TaggedError("UsageError")<{ readonly message: string }> {}

/** Fails with the errors of the command, and with `UsageError`. */
export const runArgs = <Name extends string, Input, E, R, Context>(
  command: Command.Command<Name, Input, Context, E, R>,
  words: ReadonlyArray<string>
) =>
  Command.runWith(command, { version: VERSION })(words).pipe(
    Effect.catchIf(CliError.isCliError, (error) => {
      const oneLine = (text: string) => text.replaceAll(/\s*\n\s*/g, " ")
      if (error._tag !== "ShowHelp") return new UsageError({ message: oneLine(error.message) })
      if (error.errors.length === 0) return Effect.void
      const [first] = error.errors
      return new UsageError({ message: `${oneLine(first!.message)}; try --help` })
    }),
    Effect.provide(CLI_SERVICES)
  )

const unused = Effect.die("no command reads keys or starts programs through the library")

/** The library asks for these services. No command uses the features that need them. */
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
  // An error is one line, and not the whole help.
  CliOutput.layerPresenter({
    present: (event) =>
      event._tag === "InvalidInvocation" ? Effect.void : CliOutput.defaultPresenter.present(event)
  })
)
