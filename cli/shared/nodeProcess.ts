/** Runs the nodes of a demo as child processes, on free loopback ports. */
import { type ChildProcess, spawn } from "node:child_process"
import { once } from "node:events"
import { createServer } from "node:net"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"

/** The nodes could not be started. `reason` is the error of the first node that failed. */
export class ClusterStartError extends Data.TaggedError("ClusterStartError")<{
  readonly reason: string
}> {
  override get message(): string {
    return `failed to start the nodes: ${this.reason}`
  }
}

const START_TIMEOUT_MS = 30_000
/** The grace period before SIGKILL. A demo as a whole has two seconds to shut down. */
const STOP_TIMEOUT_MS = 1_500
/** How much of a node's latest output is retained to explain why it exited. */
const OUTPUT_CHARS_MAX = 4_096

export const findFreePorts = async (count: number): Promise<ReadonlyArray<number>> => {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"))
  const ports: Array<number> = []
  for (const server of servers) {
    if (!server.listening) await once(server, "listening")
    const address = server.address()
    if (address === null || typeof address === "string")
      throw new Error("failed to find a free port")
    ports.push(address.port)
  }
  for (const server of servers) server.close()
  return ports
}

/** A node that exits with this process, even if this process is killed. */
export class NodeProcess {
  readonly id: number
  readonly child: ChildProcess
  /** Resolves when the process has ended and its output was read. */
  readonly exited: Promise<void>
  private output = ""
  private failure = ""

  /** @param args the program's file, followed by a command that runs a node and its flags */
  constructor(id: number, args: ReadonlyArray<string>, env: NodeJS.ProcessEnv = {}) {
    this.id = id
    // Unset inherited TLS variables, which belong to a different group. The demos do not use TLS.
    const noTls = { QUORATE_CA: undefined, QUORATE_CERT: undefined, QUORATE_CERT_KEY: undefined }
    // The node exits when the IPC channel closes.
    this.child = spawn(process.execPath, [...process.execArgv, ...args, "--id", `${id}`], {
      env: { ...process.env, ...noTls, ...env },
      stdio: ["ignore", "pipe", "pipe", "ipc"]
    })
    // Keep draining the output, because a full pipe would block the node.
    const read = (chunk: Buffer): void => {
      this.output = (this.output + chunk.toString()).slice(-OUTPUT_CHARS_MAX)
    }
    this.child.stdout?.on("data", read)
    this.child.stderr?.on("data", read)
    this.exited = new Promise((resolve) => {
      this.child.once("close", () => resolve())
      this.child.once("error", (error) => {
        this.failure = error.message
        resolve()
      })
    })
  }

  /** Waits for the node's startup log line. Fails with the node's output if it exits first. */
  get started(): Effect.Effect<void, ClusterStartError> {
    const fail = (reason: string) => Effect.fail(new ClusterStartError({ reason }))
    return Effect.callback<void, ClusterStartError>((resume) => {
      this.child.stdout?.on("data", () => {
        if (/node \d+: group .*\n/m.test(this.output)) resume(Effect.void)
      })
      this.exited.then(() => resume(fail(this.output.trim() || this.exitSummary)))
    }).pipe(
      Effect.timeoutOrElse({
        duration: START_TIMEOUT_MS,
        orElse: () => fail(`node ${this.id} timed out after ${START_TIMEOUT_MS} ms`)
      })
    )
  }

  /** A one-line description of how the node exited. */
  get exitSummary(): string {
    const { pid, exitCode, signalCode } = this.child
    const cause = this.failure || (signalCode ?? `exit code ${exitCode}`)
    const error = /^.*Error.*$/m.exec(this.output)
    return `node ${this.id} (pid ${pid}) exited: ${cause}${error === null ? "" : `, ${error[0]}`}`
  }

  async stop(): Promise<void> {
    this.child.kill("SIGTERM")
    const killTimer = setTimeout(() => this.child.kill("SIGKILL"), STOP_TIMEOUT_MS)
    await this.exited
    clearTimeout(killTimer)
  }
}
