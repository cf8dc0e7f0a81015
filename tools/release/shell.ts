/** Runs the shell commands of the release check, without leaving any processes behind. */
import { spawn } from "node:child_process"
import { once } from "node:events"
import { join } from "node:path"

export const ROOT = join(import.meta.dirname, "../..")

/** The working directory and the complete environment for commands. */
export interface Shell {
  readonly cwd: string
  readonly env: NodeJS.ProcessEnv
}

/** A command that runs for longer than this is assumed to hang, and is killed. */
const TIMEOUT_MS = 540_000

/**
 * Runs a Bash script, and then kills any background processes that it left behind.
 * @returns the combined standard output and standard error
 * @throws Error containing that output if a command fails
 */
export const sh = async (commands: string, shell: Shell): Promise<string> => {
  const options = { ...shell, detached: true, timeout: TIMEOUT_MS }
  const child = spawn("bash", ["--norc", "-euo", "pipefail", "-c", commands], options)
  child.stdin.end()
  let output = ""
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (output += text))
  const killProcessGroup = (): void => {
    try {
      process.kill(-child.pid!, "SIGKILL")
    } catch {
      // The whole process group has already exited.
    }
  }
  child.once("exit", killProcessGroup)
  process.once("exit", killProcessGroup)
  const [code] = await once(child, "close")
  process.off("exit", killProcessGroup)
  if (code !== 0)
    throw new Error(`command failed in ${shell.cwd} (exit code ${code}):\n${commands}\n\n${output}`)
  return output
}
