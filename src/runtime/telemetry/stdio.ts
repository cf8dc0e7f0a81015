/**
 * Standard output and standard error of a process whose work does not need them. When their reader
 * goes, for example a log collector that restarts, Node.js ends the process at the next line. When
 * the reader only stops reading, lines would fill the memory.
 */

/** Characters that wait for a reader. Further lines for the operator are dropped. */
const BUFFERED_CHARS_MAX = 1_048_576

const ignore = (): void => {}

/** Lets the process go on when nobody reads what it prints. A program may still listen itself. */
export const ignoreStdioErrors = (): void => {
  for (const output of [process.stdout, process.stderr]) {
    if (!output.listeners("error").includes(ignore)) output.on("error", ignore)
  }
}

export const isStdioBlocked = (): boolean =>
  process.stdout.writableLength + process.stderr.writableLength > BUFFERED_CHARS_MAX

/** Calls `done` once all that was printed has left the process, or failed to. */
export const flushStdio = (done: () => void): void =>
  void process.stdout.write("", () => process.stderr.write("", done))
