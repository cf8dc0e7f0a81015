/** Starts the nodes of the demo as processes, on free loopback ports. */

import { type ChildProcess, spawn } from "node:child_process"
import { once } from "node:events"
import { mkdirSync, writeFileSync } from "node:fs"
import { createServer } from "node:net"
import { join } from "node:path"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import { makeLocalGroup } from "./localGroup.ts"

/** The nodes could not be started. `reason` is the error of the first node that failed. */
export class ClusterStartError extends Data.TaggedError("ClusterStartError")<{
  readonly reason: string
}> {
  override get message(): string {
    return `failed to start the nodes: ${this.reason}`
  }
}

export interface LocalCluster {
  readonly groupFile: string
  /** The processes in order of node ID, starting at 1. */
  readonly processes: ReadonlyArray<ChildProcess>
}

/** Startup is retried because another process may take a free port before a node binds it. */
const ATTEMPTS_MAX = 5
const IN_USE = /address already in use/
const START_TIMEOUT_MS = 30_000
/** The grace period before SIGKILL. The demo as a whole has two seconds to shut down. */
const STOP_TIMEOUT_MS = 1_500
/** How much of a node's latest output is retained to explain why it exited. */
const OUTPUT_CHARS_MAX = 4_096

/**
 * Starts `count` nodes with their data under `folder`, and stops them when the scope closes. If a
 * node exits before then, `onExit` receives a one-line summary.
 */
export const startNodes = Effect.fnUntraced(function* (
  folder: string,
  count: number,
  onExit: (reason: string) => void
) {
  const running = yield* Effect.acquireRelease(
    Effect.sync(() => new Set<ServerProcess>()),
    (nodes) => Effect.promise(() => stopAll(nodes))
  )
  for (let attempt = 1; ; attempt++) {
    const dir = join(folder, `try-${attempt}`)
    const groupFile = yield* Effect.promise(() => writeGroup(dir, count))
    const nodes = Array.from({ length: count }, (_, i) => new ServerProcess(groupFile, dir, i + 1))
    for (const node of nodes) running.add(node)
    const startError = yield* Effect.all(
      nodes.map((node) => node.started),
      { concurrency: "unbounded" }
    ).pipe(
      Effect.as(undefined),
      Effect.catchTag("ClusterStartError", (failed) => Effect.succeed(failed))
    )
    if (startError === undefined) {
      for (const node of nodes) {
        node.exited.then(() => {
          if (running.has(node)) onExit(node.exitSummary)
        })
      }
      return { groupFile, processes: nodes.map(({ child }) => child) } satisfies LocalCluster
    }
    yield* Effect.promise(() => stopAll(running))
    if (attempt === ATTEMPTS_MAX || !IN_USE.test(startError.reason)) return yield* startError
  }
})

const writeGroup = async (folder: string, count: number): Promise<string> => {
  mkdirSync(folder, { recursive: true })
  const group = makeLocalGroup(await findFreePorts(count))
  const groupFile = join(folder, "group.json")
  writeFileSync(groupFile, `${JSON.stringify(group, undefined, 2)}\n`)
  return groupFile
}

const findFreePorts = async (count: number): Promise<ReadonlyArray<number>> => {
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

class ServerProcess {
  readonly id: number
  readonly child: ChildProcess
  /** Resolves when the process has ended and its output was read. */
  readonly exited: Promise<void>
  private output = ""
  private failure = ""

  constructor(groupFile: string, folder: string, id: number) {
    const data = join(folder, `node-${id}`)
    const flags = ["--group", groupFile, "--id", String(id), "--data-dir", data, "--init"]
    const args = ["serve", ...flags, "--trace-to-parent"]
    this.id = id
    // Unset inherited TLS variables, which belong to a different group. The demo does not use TLS.
    const noTls = { QUORATE_CA: undefined, QUORATE_CERT: undefined, QUORATE_CERT_KEY: undefined }
    // The IPC channel lets the node exit with this process, even if this process is killed.
    this.child = spawn(process.execPath, [...process.execArgv, process.argv[1]!, ...args], {
      env: { ...process.env, ...noTls },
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

/**
 * Stops the nodes. It clears `running` first, because a node that exits while it is in that set is
 * reported as having failed.
 */
const stopAll = async (running: Set<ServerProcess>): Promise<void> => {
  const nodes = [...running]
  running.clear()
  await Promise.all(nodes.map((node) => node.stop()))
}
