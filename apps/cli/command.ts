/** What the commands of `quorate` have in common. */
import { getErrorMessage } from "../../src/base/errorMessage.ts"

/** The output and exit code of a command. */
export interface CommandResult {
  readonly code: 0 | 1 | 2
  readonly stdout?: string
  readonly stderr?: string
}

/** Ends a command that did nothing: 1 it could not, 2 its options are wrong. */
export class CliError {
  readonly code: 1 | 2
  readonly message: string
  constructor(code: 1 | 2, line: string) {
    this.code = code
    this.message = line
  }
}

/** Runs a command, and turns a thrown {@link CliError} into its output. */
export const runCommand = <A extends CommandResult | Promise<CommandResult>>(
  name: string,
  run: () => A
): A | CommandResult => {
  const stopped = (stop: unknown): CommandResult => {
    if (!(stop instanceof CliError)) throw stop
    const help = stop.code === 2 ? `; see quorate ${name} --help` : ""
    return { code: stop.code, stderr: `quorate ${name}: ${stop.message}${help}\n` }
  }
  try {
    const ended = run()
    return ended instanceof Promise ? (ended.catch(stopped) as A) : ended
  } catch (stop) {
    return stopped(stop)
  }
}

/** Returns what `parse` reads, or stops with the first line of its error. */
export const readOptions = <T>(parse: () => T): T => {
  try {
    return parse()
  } catch (error) {
    const [first] = getErrorMessage(error).split("\n")
    throw new CliError(2, first!.replace(/\.$/, ""))
  }
}
