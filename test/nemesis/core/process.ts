/** A supervised child process that faults can kill, pause and restart. */
import { type ChildProcess, spawn, spawnSync } from "node:child_process"
import { appendFileSync } from "node:fs"
import { join } from "node:path"
import { fileURLToPath } from "node:url"
import { getProgramArgs } from "../../support/processes/bundles.ts"
import type { Run } from "./run.ts"

/** How long to wait for a process with a full disk to exit. An idle process may never notice. */
const DISK_FULL_MS = 3_000
const OUTPUT_CHARS_MAX = 4_000

/** Returns the absolute path of a file in this repository. */
export const resolveRepoPath = (path: string): string =>
  fileURLToPath(new URL(`../../../${path}`, import.meta.url))

/** Returns the command that runs a program of this repository. */
export const makeSourceCommand = (path: string, ...args: ReadonlyArray<string>) => [
  process.execPath,
  ...getProgramArgs(path),
  ...args
]

export interface ProcessOptions {
  /** The node's ID. Default: 0, which stands for clients and commands. */
  readonly id?: number
  /** Returns the command line. It is called at each start. */
  readonly command: () => ReadonlyArray<string>
  readonly env?: NodeJS.ProcessEnv
  /**
   * Opens an IPC channel, whose closing makes the child exit if this process dies. As a side
   * effect, `quorate-kv serve` skips its leadership transfer at shutdown.
   */
  readonly ipc?: boolean
  /** Fails the run if the process exits without having been killed. */
  readonly failOnExit?: boolean
}

export class Process {
  readonly id: number
  readonly name: string
  /** The most recent output. The full output is appended to a log in the run's directory. */
  output = ""
  /** Resolves with the exit code or signal of the most recent start. */
  exited: Promise<number | string> = Promise.resolve(0)

  protected readonly run: Run
  protected child: ChildProcess | undefined
  private readonly options: ProcessOptions
  private isKilled = false

  constructor(run: Run, options: ProcessOptions) {
    this.run = run
    this.options = options
    this.id = options.id ?? 0
    this.name = this.id === 0 ? "client" : `node ${this.id}`
    run.defer(() => this.kill())
  }

  get isRunning(): boolean {
    return this.child !== undefined
  }

  /** Starts the process without waiting for it. */
  spawn([file, ...args] = this.options.command()): this {
    const { run, options } = this
    run.assertRunning()
    const child = spawn(file!, args, {
      cwd: run.dir,
      env: { ...process.env, ...options.env },
      stdio: ["ignore", "pipe", "pipe", options.ipc ? "ipc" : "ignore"]
    })
    this.child = child
    this.output = ""
    this.isKilled = false
    const log = join(run.dir, `${this.name.replace(" ", "-")}.log`)
    this.onOutput((text) => {
      this.output = `${this.output}${text}`.slice(-OUTPUT_CHARS_MAX)
      appendFileSync(log, text)
    })
    child.once("error", ({ message }) => run.fail(message))
    this.exited = new Promise((resolve) => {
      child.once("close", (code, signal) => {
        const status = code ?? signal!
        this.child = undefined
        if (options.failOnExit && !this.isKilled) run.fail(this.describeExit(status))
        resolve(status)
      })
    })
    return this
  }

  /** Starts the process, and waits until it is ready. Rejects if the process exits first. */
  start(command?: ReadonlyArray<string>): Promise<void> {
    return this.spawn(command).unlessExited(this.whenReady())
  }

  /** Waits for the process to exit. Rejects unless its exit code is 0. */
  async succeeded(): Promise<void> {
    const status = await this.exited
    if (status !== 0) throw new Error(this.describeExit(status))
  }

  /** Waits for new output that matches `pattern`. Rejects if the process exits first. */
  waitForOutput(pattern: RegExp): Promise<RegExpExecArray> {
    const { promise, resolve } = Promise.withResolvers<RegExpExecArray>()
    let output = ""
    this.onOutput((text) => {
      output = `${output.slice(-OUTPUT_CHARS_MAX)}${text}`
      const match = pattern.exec(output)
      if (match !== null) resolve(match)
    })
    return this.unlessExited(promise)
  }

  async kill(signal: "SIGKILL" | "SIGTERM" = "SIGKILL"): Promise<void> {
    this.isKilled = true
    this.child?.kill(signal)
    await this.exited
  }

  signal(signal: "SIGSTOP" | "SIGCONT" | "SIGHUP"): void {
    this.child?.kill(signal)
  }

  /** Prevents the process's files from growing, and waits briefly for the process to exit. */
  async fillDisk(): Promise<void> {
    const { status, stderr } = spawnSync("prlimit", ["--fsize=1", `--pid=${this.child?.pid}`])
    if (status !== 0) throw new Error(`failed to limit the file size of ${this.name}: ${stderr}`)
    await Promise.race([this.exited, this.run.sleep(DISK_FULL_MS)])
  }

  /** Waits for the first output on stdout, which `serve` commands print once they are listening. */
  protected whenReady(): Promise<void> {
    return new Promise((resolve) => this.child!.stdout!.once("data", () => resolve()))
  }

  private onOutput(listener: (text: Buffer) => void): void {
    for (const stream of [this.child?.stdout, this.child?.stderr]) stream?.on("data", listener)
  }

  private unlessExited<A>(promise: Promise<A>): Promise<A> {
    const exit = this.exited.then((status) => Promise.reject(new Error(this.describeExit(status))))
    return Promise.race([promise, exit])
  }

  private describeExit(status: number | string): string {
    return `${this.name} exited (${status}): ${this.output}`
  }
}

/** Starts a short-lived command in the run's directory. */
export const spawnCommand = (run: Run, command: ReadonlyArray<string>, env = {}): Process =>
  new Process(run, { command: () => command, env }).spawn()
