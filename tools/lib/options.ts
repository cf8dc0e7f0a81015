/** Command-line options of the programs in this folder. */

/** Prints a line about a wrong option, and exits. */
export type FailUsage = (what: string) => never

/** Makes a {@link FailUsage} for a program. Its exit code is 2. */
export const makeUsage =
  (program: string): FailUsage =>
  (what) => {
    process.stderr.write(`${program}: ${what}; --help lists the options\n`)
    return process.exit(2)
  }

/** Returns the options that `read` parses, or prints why Node.js could not parse them. */
export const parseOrExit = <V>(usage: FailUsage, read: () => { readonly values: V }): V => {
  try {
    return read().values
  } catch (error) {
    // The first sentence is enough, unless it ends in "ambiguous": then the last has the remedy.
    const sentences = (error as Error).message.split(/[.?]\s/)
    const [what] = sentences
    return usage(what!.endsWith("is ambiguous") ? `${what}. ${sentences.at(-1)}` : what!)
  }
}

export const makeIntegerParser =
  (usage: FailUsage) =>
  (name: string, text: string, least: number, most: number): number => {
    const value = Number(text)
    if (/^[0-9]+$/.test(text) && value >= least && value <= most) return value
    return usage(`--${name} ${text} is no whole number from ${least} to ${most}`)
  }
