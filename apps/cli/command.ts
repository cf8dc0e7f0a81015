/** What the commands of `quorate` have in common. */
import { errorText } from "../../src/base/errorMessage.ts"

/** The output and exit code of a command. */
export interface Ended {
  readonly code: 0 | 1 | 2
  readonly stdout?: string
  readonly stderr?: string
}

/** Ends a command that did nothing: 1 it could not, 2 its options are wrong. */
export class Stop {
  readonly code: 1 | 2
  readonly line: string
  constructor(code: 1 | 2, line: string) {
    this.code = code
    this.line = line
  }
}

/** Runs a command, and turns a thrown {@link Stop} into its output. */
export const runCommand = <A extends Ended | Promise<Ended>>(
  name: string,
  run: () => A
): A | Ended => {
  const stopped = (stop: unknown): Ended => {
    if (!(stop instanceof Stop)) throw stop
    const help = stop.code === 2 ? `; see quorate ${name} --help` : ""
    return { code: stop.code, stderr: `quorate ${name}: ${stop.line}${help}\n` }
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
    const [first] = errorText(error).split("\n")
    throw new Stop(2, first!.replace(/\.$/, ""))
  }
}
