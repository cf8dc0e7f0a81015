/**
 * The agent of one host, which starts and supervises the host's workers. It exchanges JSON lines
 * with the coordinator over its standard input and output, which every engine provides.
 *
 * Invariant: nothing outlives the coordinator. The agent exits when its input closes or falls
 * silent, and kills its workers whenever it exits. If it is killed, its watchdog does.
 */

import { type ChildProcess, fork, spawn } from "node:child_process"
import { lookup } from "node:dns/promises"
import { once } from "node:events"
import * as fs from "node:fs"
import { isIP } from "node:net"
import * as os from "node:os"
import { delimiter, dirname, join } from "node:path"
import { createInterface } from "node:readline"
import { fileURLToPath } from "node:url"
import { dialSocket } from "../../../src/platform-node/http2/dialer.ts"
import { findFreePorts } from "./freePorts.ts"
import { Caller, HEARTBEAT_MS, type Response, respond, toJson } from "./rpc.ts"
import { type Route, WanEmulator } from "./wan.ts"

const SILENCE_MS_MAX = 60_000
const PROBE_MS_MAX = 20_000
/** Of a longer log, only the end is collected. */
const LOG_BYTES_MAX = 16 * 2 ** 20
/** The file system type of tmpfs, on which `fsync` does nothing. */
const TMPFS = 0x01021994

interface Worker {
  readonly child: ChildProcess
  readonly caller: Caller<any>
  readonly exited: Promise<unknown>
}

/** Signals a worker and the programs that it has started, which share its process group. */
const signalGroup = ({ child }: Worker, signal: NodeJS.Signals): void => {
  try {
    process.kill(-child.pid!, signal)
  } catch {
    // The worker has no process group of its own, or has already exited.
    child.kill(signal)
  }
}

const readLog = (file: string): string => {
  const skipped = Math.max(0, fs.statSync(file).size - LOG_BYTES_MAX)
  const [bytes, descriptor] = [Buffer.allocUnsafe(LOG_BYTES_MAX), fs.openSync(file, "r")]
  const length = fs.readSync(descriptor, bytes, { position: skipped })
  fs.closeSync(descriptor)
  return (skipped > 0 ? `[${skipped} bytes omitted]\n` : "") + bytes.toString("utf8", 0, length)
}

/**
 * Starts a process that cleans up when the agent ends in any way. A paused or busy worker could not
 * notice that. Returns a function that replaces the list of workers.
 */
const startWatchdog = (root: string) => {
  const script = 'while read line; do groups=$line; done; kill -9 $groups; rm -rf "$0"'
  const { stdin } = spawn("sh", ["-c", script, root], {
    stdio: ["pipe", "ignore", "ignore"],
    detached: true
  })
    // A container may have no shell, but its processes end with the agent.
    .on("error", () => {})
  stdin.on("error", () => {})
  return (workers: Iterable<Worker>) =>
    stdin.write(`${Array.from(workers, ({ child: { pid } }) => `${pid} -${pid}`).join(" ")}\n`)
}

const makeMethods = (program: string, workers: Map<string, Worker>) => {
  const root = dirname(program)
  const ports: Array<number> = []
  const watch = startWatchdog(root)
  const wan = new WanEmulator()
  const getLogPath = (name: string) => join(root, `${name}.log`)
  return {
    describe: () => ({
      hostname: os.hostname(),
      cpu: os.cpus()[0]?.model.trim() ?? "unknown",
      cores: os.availableParallelism(),
      memoryGiB: Math.round(os.totalmem() / 2 ** 30),
      system: `${os.type()} ${os.release()} ${os.arch()}`,
      node: process.versions.node,
      storage: fs.statfsSync(root).type === TMPFS ? "memory" : "disk"
    }),

    /** Returns free ports. Every run receives the same ones. */
    reserve: async (count: number) => {
      ports.push(...(await findFreePorts(Math.max(0, count - ports.length))))
      return ports.slice(0, count)
    },

    /**
     * Returns the host on which to listen. That is every interface if the address belongs to none,
     * as behind NAT, or if the machine resolves its own name to the loopback interface.
     */
    findListenHost: async (host: string): Promise<string> => {
      const { address, family } = await lookup(host).catch(() => ({ address: "", family: 4 }))
      const own = Object.values(os.networkInterfaces())
        .flat()
        .find((it) => it?.address === address)
      const isUsable =
        own !== undefined && (!own.internal || isIP(host) > 0 || host === "localhost")
      return isUsable ? address : family === 6 ? "::" : "0.0.0.0"
    },

    /** Fails unless a connection to the address succeeds. */
    probe: async (address: string): Promise<void> => {
      const socket = dialSocket(address).setTimeout(PROBE_MS_MAX)
      socket.on("timeout", () => socket.destroy(new Error("timed out")))
      await once(socket, "connect").finally(() => socket.destroy())
    },

    /** Returns the busy and idle milliseconds of all cores, and of this process's proxies. */
    sampleLoad: () => {
      const times = os.cpus().map(({ times }) => times)
      const busy = times.reduce((sum, it) => sum + it.user + it.nice + it.sys + it.irq, 0)
      const { active, idle } = performance.eventLoopUtilization()
      return [
        [busy, times.reduce((sum, it) => sum + it.idle, 0)],
        [active, idle]
      ] as const
    },

    openProxy: (route: Route) => wan.openProxy(route),

    /**
     * @param isGroup whether the worker may start programs, and so needs its own process group.
     * That is also a new session, which Linux would favor over other programs on a busy machine.
     */
    start: (name: string, isGroup: boolean): void => {
      const [cwd, log] = [join(root, `${name}.data`), fs.openSync(getLogPath(name), "w")]
      fs.mkdirSync(cwd)
      const env = { ...process.env, PATH: `${root}${delimiter}${process.env["PATH"]}` }
      const stdio = ["ignore", log, log, "ipc"] as const
      const child = fork(program, [name], {
        cwd,
        env,
        execArgv: [],
        stdio: [...stdio],
        serialization: "advanced",
        detached: isGroup
      })
      fs.closeSync(log)
      const caller = new Caller((request) => child.send(request, () => {}))
      child.on("message", (response: Response) => caller.receive(response))
      const exited = once(child, "exit").then(
        ([code, signal]) => {
          const cause = /^(\w*Error\b|.* ERROR ).*/m.exec(readLog(getLogPath(name)))?.[0]
          caller.fail(`exited with ${signal ?? `code ${code}`}${cause ? ` (${cause})` : ""}`)
        },
        (error: Error) => caller.fail(`failed to start: ${error.message}`)
      )
      workers.set(name, { child, caller, exited })
      watch(workers.values())
    },

    relay: (name: string, method: string, args: ReadonlyArray<unknown>): Promise<unknown> =>
      workers.get(name)!.caller.call(method, ...args),

    signal: (name: string, signal: NodeJS.Signals) => signalGroup(workers.get(name)!, signal),

    /** Ends a run, and returns the workers' logs by name. */
    stop: async () => {
      const stopped = [...workers]
      for (const [, worker] of stopped) signalGroup(worker, "SIGKILL")
      await Promise.all(stopped.map(([, { exited }]) => exited))
      workers.clear()
      watch([])
      wan.close()
      for (const [name] of stopped)
        fs.rmSync(join(root, `${name}.data`), { recursive: true, force: true, maxRetries: 9 })
      return Object.fromEntries(stopped.map(([name]) => [name, readLog(getLogPath(name))]))
    }
  }
}
export type AgentMethods = ReturnType<typeof makeMethods>

export const runAgent = (): void => {
  const workers = new Map<string, Worker>()
  const methods = makeMethods(fileURLToPath(import.meta.url), workers)
  // This precedes the removal of the directory, which the workers could otherwise refill.
  process.prependListener("exit", () => {
    for (const worker of workers.values()) signalGroup(worker, "SIGKILL")
  })
  const exit = () => process.exit(0)
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, exit)
  process.stdout.on("error", exit)
  const silence = setTimeout(exit, SILENCE_MS_MAX)
  setInterval(() => process.stdout.write("\n"), HEARTBEAT_MS)
  createInterface(process.stdin)
    .on("close", exit)
    .on("line", async (line) => {
      silence.refresh()
      if (line === "") return
      process.stdout.write(`${toJson(await respond(methods, JSON.parse(line)))}\n`)
    })
  // The leading newline ends any text that a login script has printed.
  process.stdout.write(`\n${JSON.stringify({ id: 0 })}\n`)
}
