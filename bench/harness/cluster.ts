/**
 * Runs a cluster benchmark with each node and the client in a separate process, either locally or
 * on remote hosts over SSH. This process coordinates the workers (see worker.ts) with JSON lines:
 * it starts them, injects faults, and samples their resource usage around each measurement.
 *
 * One cluster can serve several points, which are measurements that differ only in client settings
 * such as the number of calls in flight. The nodes then start and warm up only once.
 */
import { type ChildProcess, spawn } from "node:child_process"
import { readdirSync, readFileSync } from "node:fs"
import { mkdtemp, rm } from "node:fs/promises"
import { join } from "node:path"
import { createInterface } from "node:readline"
import type { Readable } from "node:stream"
import { setTimeout as sleep } from "node:timers/promises"
import { fileURLToPath } from "node:url"
import { makeUplinks } from "#internal/testing"
import { findFreeAddresses } from "../../apps/benchmark/host/freePorts.ts"
import { type Host, type Hosts, quoteForShell, spawnOnHost, withHosts } from "./hosts.ts"
import { getHeadCommit } from "./report.ts"
import { routeAddresses } from "./sites.ts"
import type { ClusterBench, Measurement, Points, Settings } from "./types.ts"
import { diffUsage } from "./usage.ts"
import type { FromWorker, ToWorker } from "./workerMessages.ts"

const START_MS_MAX = 30_000
const STOP_MS_MAX = 3_000
const WORKER = fileURLToPath(new URL("./worker.ts", import.meta.url))

/** The parent of the data directories for each value of `--logs`. */
export const DATA_ROOTS = { memory: "/dev/shm", disk: "/var/tmp" } as const

/** The signal that injects each fault. SIGUSR2 activates the benchmark's attack. */
export const SIGNALS = { crash: "SIGKILL", pause: "SIGSTOP", byzantine: "SIGUSR2" } as const

type WorkerReply<K extends FromWorker["kind"]> = Extract<FromWorker, { readonly kind: K }>

/** Where a remote worker runs: its host, the clone on that host, and its temporary directory. */
interface Remote {
  readonly host: Host
  readonly repository: string
  readonly folder: string
}

/** Spawns a worker. It replies on file descriptor 3, because nodes write to standard output. */
const startWorker = (remote: Remote | undefined): readonly [ChildProcess, answers: Readable] => {
  if (remote === undefined) {
    const stdio = ["pipe", "ignore", "inherit", "pipe"] as const
    const child = spawn(process.execPath, [...process.execArgv, WORKER], { stdio: [...stdio] })
    return [child, child.stdio[3] as Readable]
  }
  const { host, repository, folder } = remote
  const node = ["node_modules/.bin/node", ...process.execArgv, "bench/harness/worker.ts"]
    .map(quoteForShell)
    .join(" ")
  const wrongCommit = `echo "wrong commit on $(hostname): check out ${getHeadCommit()}" >&2; exit 1`
  const script = [
    `cd ${quoteForShell(repository)} || exit`,
    `test "$(git rev-parse --short=8 HEAD)" = ${getHeadCommit()} || { ${wrongCommit}; }`,
    `mkdir -m 700 ${folder} || exit`,
    // The worker's replies (descriptor 3) travel over SSH as standard output. Its own stderr is
    // kept, but the shell's is discarded, because the shell would report a node that a fault kills.
    `{ ${node} 3>&1 >/dev/null 2>&4; } 4>&2 2>/dev/null`,
    `rm -r ${folder}`
  ]
  const child = spawnOnHost(host, script.join("; "))
  return [child, child.stdout]
}

class Worker {
  private readonly name: string
  private readonly remote: Remote | undefined
  private readonly child: ChildProcess
  private readonly exited: Promise<void>
  private waiting: { kind: string; resolve: (m: any) => void; reject: (e: Error) => void }[] = []
  private failure: Error | undefined
  /** The worker's process ID on its host. For a remote worker, `child` is only the SSH client. */
  private pid: number | undefined

  constructor(name: string, remote: Remote | undefined) {
    this.name = name
    this.remote = remote
    const [child, answers] = startWorker(remote)
    this.child = child
    child.stdin!.on("error", () => {})
    createInterface(answers).on("line", (line) => this.handleMessage(JSON.parse(line)))
    this.exited = new Promise((resolve) => {
      this.child.once("exit", (code, signal) => {
        this.fail(`exited unexpectedly (${signal ?? `exit code ${code}`})`)
        resolve()
      })
      this.child.once("error", (error) => {
        this.fail(error.message)
        resolve()
      })
    })
  }

  /** Sends `message` and waits at most `msMax` for a reply of the given kind. */
  request<K extends FromWorker["kind"]>(
    message: ToWorker,
    kind: K,
    msMax: number
  ): Promise<WorkerReply<K>> {
    if (this.failure !== undefined) return Promise.reject(this.failure)
    return new Promise((resolve, reject) => {
      const onTimeout = () =>
        this.fail(`timed out after ${msMax} ms waiting for a response to "${message.kind}"`)
      const timer = setTimeout(onTimeout, msMax)
      const settle = (settled: (value: any) => void) => (value: any) => {
        clearTimeout(timer)
        settled(value)
      }
      this.waiting.push({ kind, resolve: settle(resolve), reject: settle(reject) })
      this.child.stdin!.write(`${JSON.stringify(message)}\n`)
    })
  }

  /** Starts the CPU profiler or, if `directory` is given, stops it and writes the profile there. */
  profile(directory: string | undefined): Promise<unknown> {
    const file = directory && join(directory, `${this.name}.cpuprofile`)
    return this.request({ kind: "profile", file }, "profiled", START_MS_MAX)
  }

  signal(signal: NodeJS.Signals): void {
    const { remote, pid } = this
    if (remote === undefined || pid === undefined) this.child.kill(signal)
    else spawnOnHost(remote.host, `kill -${signal.slice("SIG".length)} ${pid}`)
  }

  /** Waits for the process to exit. Throws on timeout, such as when a remote kill has failed. */
  async waitForExit(): Promise<void> {
    const timeout = sleep(START_MS_MAX, true, { ref: false })
    if (await Promise.race([this.exited, timeout]))
      throw new Error(`timed out waiting for ${this.name} to exit after SIGKILL`)
  }

  /** Stops the process by closing its input, and kills it if it takes over `STOP_MS_MAX`. */
  async stop(): Promise<void> {
    const timer = setTimeout(() => this.signal("SIGKILL"), STOP_MS_MAX)
    this.child.stdin!.end()
    await this.exited
    clearTimeout(timer)
  }

  private handleMessage(message: FromWorker): void {
    if (message.kind === "failed") return this.fail(message.reason)
    if (message.kind === "started") this.pid = message.pid
    const index = this.waiting.findIndex(({ kind }) => kind === message.kind)
    const [answered] = index < 0 ? [] : this.waiting.splice(index, 1)
    answered?.resolve(message)
  }

  private fail(reason: string): void {
    this.failure ??= new Error(`${this.name}: ${reason}`)
    for (const { reject } of this.waiting.splice(0)) reject(this.failure)
  }
}

export interface RunOptions {
  /** The directory that receives each process's CPU profile of the measurement. */
  readonly profileFolder: string | undefined
  /** Aborts the run. */
  readonly signal: AbortSignal
}

/**
 * Starts a cluster and returns a measurement for each point. All workers are stopped afterward,
 * even on failure.
 *
 * @throws if a worker fails or times out, or if `signal` aborts
 */
export const runCluster = (
  bench: ClusterBench,
  points: Points,
  options: RunOptions
): Promise<ReadonlyArray<Measurement>> => {
  const [{ hosts, nodes }] = points
  const run = (found?: Hosts) => runOnHosts(found, bench, points, options)
  return hosts === undefined ? run() : withHosts(hosts, nodes, run)
}

/** Starts the worker of a node, or of the client if `id` is 0. Also returns its directory. */
type StartWorker = (id: number) => readonly [Worker, folder: string]

const runOnHosts = async (
  hosts: Hosts | undefined,
  bench: ClusterBench,
  points: Points,
  { profileFolder, signal }: RunOptions
): Promise<ReadonlyArray<Measurement>> => {
  const [settings] = points
  const directory = await mkdtemp(join(DATA_ROOTS[settings.logs], "quorate-bench-"))
  const workers: Array<Worker> = []
  const start: StartWorker = (id) => {
    signal.throwIfAborted()
    // Each worker needs its own directory, because several workers may share a host.
    const remote = hosts && {
      host: hosts.nodes[id - 1] ?? hosts.client,
      repository: hosts.folder,
      folder: `${directory}-${id}`
    }
    workers.unshift(new Worker(id === 0 ? "client" : `node-${id}`, remote))
    return [workers[0]!, remote?.folder ?? directory]
  }
  const aborted = new Promise<never>((_, reject) => {
    signal.addEventListener("abort", () => reject(signal.reason))
  })
  try {
    const addresses =
      hosts?.nodes.map((it) => it.address) ?? (await findFreeAddresses(settings.nodes))
    await bench.prepare?.({ ...settings, addresses, directory })
    const names = hosts === undefined ? [] : readdirSync(directory)
    const files = names.map((name) => [name, readFileSync(join(directory, name), "utf8")] as const)
    return await Promise.race([
      aborted,
      runPoints(start, points, { addresses, files, profileFolder })
    ])
  } finally {
    // Stop the client first, because its last calls would fail without the nodes.
    const [client, ...nodes] = workers
    await client?.stop()
    await Promise.all(nodes.map((node) => node.stop()))
    await rm(directory, { recursive: true, force: true })
  }
}

interface RunSetup extends Pick<RunOptions, "profileFolder"> {
  readonly addresses: ReadonlyArray<string>
  /** The files from `prepare`, which each remote worker writes to its own directory. */
  readonly files: ReadonlyArray<readonly [name: string, text: string]>
}

const runPoints = async (
  start: StartWorker,
  points: Points,
  { addresses, files, profileFolder }: RunSetup
): Promise<ReadonlyArray<Measurement>> => {
  const [first] = points
  // The warm-up has its own limit, which is shorter than this timeout.
  const msMax = first.warmupSeconds * 10_000 + START_MS_MAX
  const uplinks = makeUplinks(first.sites)
  const begin = async (
    [worker, directory]: ReturnType<StartWorker>,
    id: number,
    point: Settings
  ) => {
    const settings = {
      ...point,
      directory,
      addresses: await routeAddresses(point, addresses, id, uplinks)
    }
    await worker.request({ kind: "begin", id, settings, files }, "ready", msMax)
    return worker
  }
  const started = addresses.map((_, i) => start(i + 1))
  const client = start(0)
  const nodes = await Promise.all(started.map((node, i) => begin(node, i + 1, first)))
  const workers = [client[0], ...nodes]
  const measured: Array<Measurement> = []
  for (const point of points) {
    await begin(client, 0, point)
    if (profileFolder !== undefined) await Promise.all(workers.map((one) => one.profile(undefined)))
    measured.push(await measure(point, client[0], nodes))
    if (profileFolder !== undefined)
      await Promise.all(workers.map((one) => one.profile(profileFolder)))
  }
  return measured
}

const measure = async (
  settings: Settings,
  client: Worker,
  nodes: ReadonlyArray<Worker>
): Promise<Measurement> => {
  const { fault, seconds } = settings
  const { id } =
    fault === "crash" || fault === "pause"
      ? await client.request({ kind: "leader" }, "leader", START_MS_MAX)
      : { id: 1 }
  const target = nodes[id - 1]
  if (target === undefined) throw new Error("failed to inject the fault: the group has no leader")
  const counted = fault === "crash" ? nodes.filter((node) => node !== target) : nodes
  const usages = () =>
    Promise.all(
      [client, ...counted].map((w) => w.request({ kind: "usage" }, "usage", START_MS_MAX))
    )
  const measureMsMax = seconds * 1000 + START_MS_MAX
  const before = await usages()
  const faultTimer = fault && setTimeout(() => target.signal(SIGNALS[fault]), (seconds * 1000) / 3)
  const measured = await client.request({ kind: "measure" }, "measured", measureMsMax)
  clearTimeout(faultTimer)
  if (fault === "crash") await target.waitForExit()
  if (fault === "pause") target.signal("SIGCONT")
  const { kind: _, ...loadMeasurement } = measured
  return { ...loadMeasurement, ...diffUsage(before, await usages()) }
}
