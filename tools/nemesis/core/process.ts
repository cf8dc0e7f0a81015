/** A process that faults can hit. */
import { type ChildProcess, spawnSync } from "node:child_process"

/** A replica with a fault ends by itself only if it notices the fault. */
const NOTICE_MS_MAX = 3_000

export class FaultyProcess {
  protected child: ChildProcess | undefined

  async kill(signal: "SIGKILL" | "SIGTERM" = "SIGKILL"): Promise<void> {
    const { child } = this
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return
    const ended = new Promise((resolve) => child.once("exit", resolve))
    child.kill(signal)
    await ended
  }

  /** It stands still, and hears nothing. */
  isStopped = false
  signal(signal: "SIGSTOP" | "SIGCONT"): void {
    this.isStopped = signal === "SIGSTOP"
    this.child?.kill(signal)
  }

  /** No file of the process can grow any more. Resolves when it has ended, or after a while. */
  async fillDisk(): Promise<void> {
    const { child } = this
    if (child === undefined) return
    const ended = new Promise((resolve) => child.once("exit", resolve))
    const { status, stderr } = spawnSync("prlimit", ["--fsize=1", `--pid=${child.pid}`])
    if (status !== 0) throw new Error(`prlimit: ${stderr}`)
    await Promise.race([ended, new Promise((resolve) => setTimeout(resolve, NOTICE_MS_MAX))])
  }
}
