/** Terminates a halted node's process with exit code 1, so that it does not appear healthy. */
export const exitOnHalt = (): void => {
  process.exitCode = 1
  process.kill(process.pid, "SIGTERM")
}
