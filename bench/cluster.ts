/** Runs a benchmark with processes: nodes on free loopback ports, and a client. */
import { type ChildProcess, fork } from "node:child_process"
import { mkdtemp, rm } from "node:fs/promises"
import { join } from "node:path"
import { fileURLToPath } from "node:url"
import type { ClusterBench, Measured, Settings } from "./Bench.ts"
import { freePorts } from "./freePorts.ts"
import { viewsOf } from "./sites.ts"
import { usedBetween } from "./usage.ts"
import type { FromWorker, ToWorker } from "./worker.ts"

const START_MS_MAX = 30_000
const STOP_MS_MAX = 3_000
const WORKER = fileURLToPath(new URL("./worker.ts", import.meta.url))

/** The folders below which data folders lie. */
export const FOLDERS = { memory: "/dev/shm", disk: "/var/tmp" } as const

/** Node 1 gets them. A node that can lie begins with SIGUSR2. */
export const SIGNALS = { dies: "SIGKILL", hangs: "SIGSTOP", lies: "SIGUSR2" } as const

type Answer<K extends FromWorker["kind"]> = Extract<FromWorker, { readonly kind: K }>

class Worker {
  private readonly name: string
  private readonly child: ChildProcess
  private readonly exited: Promise<void>
  private waiting: { kind: string; resolve: (m: any) => void; reject: (e: Error) => void }[] = []
  private why: Error | undefined

  constructor(name: string) {
    this.name = name
    this.child = fork(WORKER, [], {
      // As the guide "Deploy" starts nodes.
      execArgv: [...process.execArgv, `--max-semi-space-size=${process.env.SS ?? 16}`],
      // Results go to standard output, so the output of nodes must not.
      stdio: ["ignore", "ignore", "inherit", "ipc"]
    })
    this.child.on("message", (message: FromWorker) => this.heard(message))
    this.exited = new Promise((resolve) => {
      this.child.once("exit", (code, signal) => {
        this.fail(`ended early (${signal ?? `exit code ${code}`})`)
        resolve()
      })
      this.child.once("error", (error) => {
        this.fail(error.message)
        resolve()
      })
    })
  }

  /** Sends `message` and waits for an answer of `kind`. */
  ask<K extends FromWorker["kind"]>(message: ToWorker, kind: K, msMax: number): Promise<Answer<K>> {
    if (this.why !== undefined) return Promise.reject(this.why)
    return new Promise((resolve, reject) => {
      const late = () => this.fail(`did not answer "${message.kind}" within ${msMax} ms`)
      const timer = setTimeout(late, msMax)
      const settle = (settled: (value: any) => void) => (value: any) => {
        clearTimeout(timer)
        settled(value)
      }
      this.waiting.push({ kind, resolve: settle(resolve), reject: settle(reject) })
      this.child.send(message)
    })
  }

  /** Starts a CPU profile, or writes it to a folder. */
  profile(folder: string | undefined): Promise<unknown> {
    const file = folder && join(folder, `${this.name}.cpuprofile`)
    return this.ask({ kind: "profile", file }, "profiled", START_MS_MAX)
  }

  signal(signal: NodeJS.Signals): void {
    this.child.kill(signal)
  }

  /** Ends the process. Kills it after `STOP_MS_MAX`. */
  async stop(): Promise<void> {
    const timer = setTimeout(() => this.child.kill("SIGKILL"), STOP_MS_MAX)
    if (this.child.connected) this.child.send({ kind: "stop" } satisfies ToWorker)
    else this.child.kill("SIGKILL")
    await this.exited
    clearTimeout(timer)
  }

  private heard(message: FromWorker): void {
    if (message.kind === "failed") return this.fail(message.why)
    const index = this.waiting.findIndex(({ kind }) => kind === message.kind)
    const [answered] = index < 0 ? [] : this.waiting.splice(index, 1)
    answered?.resolve(message)
  }

  private fail(why: string): void {
    this.why ??= new Error(`${this.name}: ${why}`)
    for (const { reject } of this.waiting.splice(0)) reject(this.why)
  }
}

/** Returns loopback addresses whose ports were free a moment ago. */
export const freeAddresses = async (count: number): Promise<ReadonlyArray<string>> =>
  (await freePorts(count)).map((port) => `127.0.0.1:${port}`)

export interface RunOptions {
  /** Gets a CPU profile of each process, of the measured time. */
  readonly profileFolder: string | undefined
  /** Ends the run early. */
  readonly signal: AbortSignal
}

/**
 * @throws if a process fails or does not answer, or if `signal` aborts; all processes have ended
 */
export const runCluster = async (
  bench: ClusterBench,
  settings: Settings,
  { profileFolder, signal }: RunOptions
): Promise<ReadonlyArray<Measured>> => {
  const folder = await mkdtemp(join(FOLDERS[settings.logs], "quorate-bench-"))
  const workers: Array<Worker> = []
  const start = (name: string): Worker => {
    signal.throwIfAborted()
    const worker = new Worker(name)
    workers.unshift(worker)
    return worker
  }
  const ended = new Promise<never>((_, reject) => {
    signal.addEventListener("abort", () => reject(signal.reason))
  })
  try {
    return await Promise.race([ended, runIn(folder, bench, settings, start, profileFolder)])
  } finally {
    // The client ends first: without nodes its last calls would fail.
    const [client, ...nodes] = workers
    await client?.stop()
    await Promise.all(nodes.map((node) => node.stop()))
    await rm(folder, { recursive: true, force: true })
  }
}

const runIn = async (
  folder: string,
  bench: ClusterBench,
  settings: Settings,
  start: (name: string) => Worker,
  profileFolder: string | undefined
): Promise<ReadonlyArray<Measured>> => {
  const addresses = await freeAddresses(settings.nodes)
  const views = await viewsOf(settings, addresses)
  const given = { ...settings, addresses, views, folder }
  await bench.prepare?.(given)
  const begin = (id: number) =>
    ({ kind: "begin", id, settings: { ...given, addresses: views[id]! } }) as const
  const nodes = Array.from({ length: settings.nodes }, (_, i) => start(`node-${i + 1}`))
  await Promise.all(nodes.map((node, i) => node.ask(begin(i + 1), "ready", START_MS_MAX)))
  const client = start("client")
  // The warm-up ends by itself before.
  const warmMsMax = settings.warmupSeconds * 10_000 + START_MS_MAX
  await client.ask(begin(0), "ready", warmMsMax)
  const workers = [client, ...nodes]
  if (profileFolder !== undefined) await Promise.all(workers.map((one) => one.profile(undefined)))
  const measured: Array<Measured> = []
  while (measured.length < settings.runs) measured.push(await measure(settings, client, nodes))
  if (profileFolder !== undefined)
    await Promise.all(workers.map((one) => one.profile(profileFolder)))
  return measured
}

const measure = async (
  settings: Settings,
  client: Worker,
  nodes: ReadonlyArray<Worker>
): Promise<Measured> => {
  const { fault, seconds } = settings
  const counted = fault === "dies" ? nodes.slice(1) : nodes
  const usages = () =>
    Promise.all([client, ...counted].map((w) => w.ask({ kind: "usage" }, "usage", START_MS_MAX)))
  const measureMsMax = seconds * 1000 + START_MS_MAX
  const before = await usages()
  const stopped = nodes.slice(nodes.length - settings.stopped)
  for (const node of stopped) node.signal("SIGSTOP")
  const begins = fault && setTimeout(() => nodes[0]!.signal(SIGNALS[fault]), (seconds * 1000) / 3)
  const measured = await client.ask({ kind: "measure" }, "measured", measureMsMax)
  clearTimeout(begins)
  for (const node of fault === "hangs" ? [nodes[0]!, ...stopped] : stopped) node.signal("SIGCONT")
  const { kind: _, ...found } = measured
  return { ...found, ...usedBetween(before, await usages()) }
}
