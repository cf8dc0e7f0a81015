/** Unwinds the stack of a process that was killed in the middle of a step or a write. */
export class ProcessKilledError extends Error {
  override readonly name = "ProcessKilledError"
}

/** Runs code of a process until its end, or until the process is killed. */
export const runUntilKilled = (run: () => void): void => {
  try {
    run()
  } catch (thrown) {
    if (!(thrown instanceof ProcessKilledError)) throw thrown
  }
}
