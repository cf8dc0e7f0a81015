/** Helpers for tests that need child processes, free ports and temporary directories. */
import { type ChildProcess, spawn } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { delimiter, join } from "node:path"
import { onTestFinished } from "vitest"
import { ROOT } from "../../repository/sources.ts"
import { getProgramArgs } from "./bundles.ts"

export { findFreePorts } from "../../../bench/harness/host/freePorts.ts"
export { getProgramArgs, getSourceArgs } from "./bundles.ts"

/** Creates a directory that is deleted when the test finishes. */
export const makeTempDir = (): string => {
  const folder = mkdtempSync(join(tmpdir(), "quorate-e2e-"))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
  return folder
}

/** Returns PATH without the directories inside this repository. */
export const getSystemPath = (): string =>
  (process.env["PATH"] ?? "")
    .split(delimiter)
    .filter((folder) => !`${folder}/`.startsWith(ROOT))
    .join(delimiter)

export interface ExitResult {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
  readonly stdout: string
  readonly stderr: string
}

export interface ProgramOptions {
  readonly cwd?: string
  readonly env?: { readonly [name: string]: string }
  /** A command that starts the program, such as `unshare` with its options. */
  readonly within?: ReadonlyArray<string>
  /** The entire standard input, empty by default. The value `"open"` leaves the stream open. */
  readonly input?: string
}

/** A child process that is killed when the test finishes. */
export class Program {
  readonly child: ChildProcess
  /** Resolves when the process has exited and all of its output has been read. */
  readonly ended: Promise<ExitResult>
  stdout = ""
  stderr = ""

  constructor(command: string, args: ReadonlyArray<string>, options: ProgramOptions = {}) {
    const { cwd = ROOT, env = {}, within = [], input = "" } = options
    const [file, ...rest] = [...within, command, ...args] as [string, ...Array<string>]
    this.child = spawn(file, rest, {
      cwd,
      env: { ...process.env, ...env },
      stdio: ["pipe", "pipe", "pipe"]
    })
    onTestFinished(() => void this.child.kill("SIGKILL"))
    this.child.stdout!.on("data", (text) => (this.stdout += text))
    this.child.stderr!.on("data", (text) => (this.stderr += text))
    // Ignore EPIPE, because the process may exit before it reads its input.
    this.child.stdin!.on("error", () => {})
    if (input !== "open") this.child.stdin!.end(input)
    this.ended = new Promise((resolve, reject) => {
      this.child.once("error", reject)
      this.child.once("close", (code, signal) => {
        resolve({ code, signal, stdout: this.stdout, stderr: this.stderr })
      })
    })
    this.ended.catch(() => {})
  }

  get pid(): number {
    return this.child.pid!
  }

  /** Waits until the output matches `pattern`. Rejects if the process exits first. */
  async prints(pattern: RegExp, outputs: "stdout" | "both" = "both"): Promise<RegExpExecArray> {
    let ended = false
    const end = this.ended.then(() => (ended = true))
    for (;;) {
      const match =
        pattern.exec(this.stdout) ?? (outputs === "both" ? pattern.exec(this.stderr) : null)
      if (match !== null) return match
      if (ended) throw new Error(`it ended and never printed ${pattern}: ${this.stderr}`)
      const printed = new AbortController()
      const more = [this.child.stdout!, this.child.stderr!].map((output) =>
        once(output, "data", { signal: printed.signal }).catch(() => {})
      )
      await Promise.race([...more, end])
      printed.abort()
    }
  }

  /** Resolves to the first line of standard output. Rejects if the process exits first. */
  get started(): Promise<string> {
    return this.prints(/^(.*)\n/, "stdout").then(([, line]) => line!)
  }

  /** Sends a signal, and waits for the process to exit. */
  async stop(signal: NodeJS.Signals): Promise<ExitResult> {
    this.child.kill(signal)
    return await this.ended
  }
}

/** Runs a program to completion and returns its standard output. Rejects on a nonzero exit code. */
export const execute = async (
  command: string,
  args: ReadonlyArray<string>,
  options?: ProgramOptions
): Promise<string> => {
  const { code, stdout, stderr } = await new Program(command, args, options).ended
  if (code === 0) return stdout
  throw new Error(`${[command, ...args].join(" ")} exited with ${code}\n${stdout}\n${stderr}`)
}

export interface SourceOptions extends ProgramOptions {
  /** The runtime's executable. Defaults to the Node.js binary that is running the tests. */
  readonly runtime?: string
}

/** Runs one of this repository's programs. */
export const runSource = (
  file: string,
  args: ReadonlyArray<string>,
  { runtime = process.execPath, ...options }: SourceOptions = {}
): Program => new Program(runtime, [...getProgramArgs(file), ...args], options)

export const isAlive = (pid: number): boolean => {
  try {
    process.kill(pid, 0)
    return true
  } catch {
    return false
  }
}
