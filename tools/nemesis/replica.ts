/** A node process that runs a shipped command, with its connections routed through the proxies. */
import { spawn } from "node:child_process"
import { appendFileSync, existsSync } from "node:fs"
import type { PreloadOptions } from "./core/preload.ts"
import { FaultyProcess } from "./core/process.ts"

const PRELOAD = new URL("./core/preload.ts", import.meta.url).href

export class Replica extends FaultyProcess {
  readonly id: number
  private readonly command: ReadonlyArray<string>
  private readonly dataDir: string
  private readonly preloaded: PreloadOptions
  private errors = ""

  /** @param command the program and its arguments, without `--id`, `--data-dir` and `--init` */
  constructor(
    id: number,
    command: ReadonlyArray<string>,
    dataDir: string,
    preloaded: PreloadOptions
  ) {
    super()
    this.id = id
    this.command = command
    this.dataDir = dataDir
    this.preloaded = preloaded
  }

  /**
   * Starts the process, and appends its output to a `.log` file next to its data directory.
   * Resolves when the node is listening, and rejects if the process exits first.
   */
  start(command = this.command): Promise<void> {
    const { id, dataDir: data } = this
    const node = ["--conditions=quorate-source", `--import=${PRELOAD}`]
    const member = ["--id", `${id}`, "--data-dir", data, ...(existsSync(data) ? [] : ["--init"])]
    const child = spawn(process.execPath, [...node, ...command, ...member], {
      stdio: ["ignore", "pipe", "pipe", "ipc"],
      env: { ...process.env, NEMESIS: JSON.stringify(this.preloaded) }
    })
    this.child = child
    this.errors = ""
    child.stderr!.on("data", (text) => (this.errors = `${this.errors}${text}`.slice(-2_000)))
    for (const output of [child.stdout!, child.stderr!])
      output.on("data", (text) => appendFileSync(`${data}.log`, text))
    return new Promise((resolve, reject) => {
      child.stdout!.on("data", () => resolve())
      child.once("exit", () => reject(this.failure()))
    })
  }

  /** Returns an error with the exit code and the last output, or `undefined` if still running. */
  failure(): Error | undefined {
    const status = this.child?.exitCode ?? this.child?.signalCode ?? undefined
    if (status === undefined) return undefined
    return new Error(`node ${this.id} exited (${status}): ${this.errors}`)
  }
}
