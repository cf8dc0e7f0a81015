/** Help text for commands. */
import * as Command from "effect/cli/Command"

interface Help {
  /** One imperative sentence, which also appears in the parent's list of commands. */
  readonly summary: string
  /** Paragraphs that follow the summary in the command's own help. */
  readonly details?: string
  /** Complete command lines. */
  readonly examples: ReadonlyArray<string>
}

/** Sets a command's description and examples. */
export const withHelp =
  ({ summary, details, examples }: Help) =>
  <Name extends string, Input, Context, E, R>(
    command: Command.Command<Name, Input, Context, E, R>
  ) => {
    const description = details === undefined ? summary : `${summary}\n\n${details}`
    return command.pipe(
      Command.withShortDescription(summary),
      // The formatter indents only the first line.
      Command.withDescription(description.replaceAll(/\n(?=.)/g, "\n  ")),
      Command.withExamples(examples.map((line) => ({ command: line })))
    )
  }
