/**
 * Compares the job queue in examples/queue with equivalent queues on PostgreSQL and BullMQ. It
 * measures each system's throughput, kills its leader to measure failover, and prints a table for
 * the benchmarks page. The adapters are in bench/workloads/queue. Run with `--help` for usage.
 */
import {
  type ChildProcess,
  execFile,
  execFileSync,
  type SpawnOptions,
  spawn
} from "node:child_process"
import { once } from "node:events"
import {
  chmodSync,
  chownSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync
} from "node:fs"
import { cpus, loadavg, tmpdir } from "node:os"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { fileURLToPath } from "node:url"
import { promisify } from "node:util"
import { findFreePorts } from "../../apps/benchmark/host/freePorts.ts"
import { exitIfHelpRequested } from "../../tools/lib/options.ts"
import { formatMarkdownTable } from "../markdown.ts"

exitIfHelpRequested(`Usage:
  node --conditions=quorate-source bench/workloads/queue.ts [WINDOWS] [SECONDS]

Compare the throughput and failover of examples/queue with job queues on PostgreSQL and BullMQ.
Requires PostgreSQL and Redis to be installed.

Arguments:
  WINDOWS  Number of measurements per system (default: 5)
  SECONDS  Duration of each measurement (default: 10)

Example:
  node --conditions=quorate-source bench/workloads/queue.ts 3 5
`)

const WORKERS = 20
/** The number of jobs in the queue. It stays constant, because each job enqueues a successor. */
const JOBS = 200
const LEASE_MS = 5_000
/** The warm-up is long because V8 optimizes only hot code, and each job takes three commands. */
const WARMUP_SECONDS = 30
const [WINDOWS = 5, SECONDS = 10] = process.argv.slice(2).map(Number)
/** The failure detection time that is assumed for PostgreSQL and configured for Sentinel. */
const DETECT_MS = 1_000
/** A system that has not resumed processing jobs after this long is assumed to be stuck. */
const RECOVER_MS = 20_000

type Work = (id: string) => Promise<void>
interface Queue {
  readonly add: (id: string, payload: unknown) => Promise<unknown>
  /** Starts `count` concurrent workers, and returns a function that stops them. */
  readonly work: (count: number, leaseMs: number, work: Work) => () => Promise<unknown>
}
/** A queue whose workers poll for jobs. */
interface PullQueue extends Pick<Queue, "add"> {
  readonly take: (
    worker: string,
    leaseMs: number
  ) => Promise<{ id: string; lease: any } | undefined>
  readonly finish: (id: string, lease: any) => Promise<unknown>
}
interface QueueSystem {
  readonly name: string
  /** The files that a user would have to write for this queue, which are counted in the table. */
  readonly code: ReadonlyArray<string>
  readonly queue: Queue
  /** Kills the leader and, if failover is manual, promotes its replacement. */
  readonly kill: () => Promise<void>
}

const fromPullQueue = ({ add, take, finish }: PullQueue): Queue => ({
  add,
  work: (count, leaseMs, work) => {
    let isStopped = false
    const workers = Array.from({ length: count }, async (_, i) => {
      while (!isStopped) {
        const job = await take(`worker ${i}`, leaseMs)
        if (job === undefined) await sleep(20)
        else await work(job.id).then(() => finish(job.id, job.lease))
      }
    })
    return () => {
      isStopped = true
      return Promise.all(workers)
    }
  }
})

const folder = mkdtempSync(join(tmpdir(), "quorate-queue-"))
// PostgreSQL may run as a different user, who needs access to this directory.
chmodSync(folder, 0o755)
const children: Array<ChildProcess> = []
process.once("exit", () => {
  for (const child of children) child.kill("SIGKILL")
  rmSync(folder, { recursive: true, force: true, maxRetries: 10 })
})
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => process.exit(1))

const start = (program: string, args: ReadonlyArray<string>, options: SpawnOptions = {}) => {
  const child = spawn(program, args, { cwd: folder, stdio: ["ignore", "pipe", "pipe"], ...options })
  children.push(child)
  return child
}
const waitForOutput = async (child: ChildProcess, text: string): Promise<void> => {
  let printed = ""
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  const onOutput = (chunk: Buffer): void => {
    printed = (printed + chunk).slice(-10_000)
    if (printed.includes(text)) resolve()
  }
  child.stdout!.on("data", onOutput)
  child.stderr!.on("data", onOutput)
  child.once("exit", () =>
    reject(new Error(`process exited unexpectedly: ${child.spawnargs.join(" ")}: ${printed}`))
  )
  await promise
}
const kill = async (child: ChildProcess): Promise<void> => {
  child.kill("SIGKILL")
  await once(child, "exit")
}

const SOURCE = ["--conditions=quorate-source"]
const execute = promisify(execFile)
const resolvePath = (path: string): string => fileURLToPath(new URL(path, import.meta.url))
/** Loads an adapter. Its dependencies are not the repository's, and are installed on first use. */
const loadAdapter = async (name: string) => {
  const cwd = resolvePath("queue")
  if (!existsSync(join(cwd, "node_modules")))
    execFileSync("npm", ["install", "--no-package-lock"], { cwd, stdio: "ignore" })
  return import(join(cwd, `${name}.ts`))
}

const startQuorate = async (): Promise<QueueSystem> => {
  const [ports, nodePorts] = [await findFreePorts(3), await findFreePorts(3)]
  const nodes = nodePorts.map((port) => `127.0.0.1:${port}`)
  const replicas = ports.map((port, i) => {
    const env = { ...process.env, PORT: `${port}`, ID: `${i + 1}`, NODES: nodes.join() }
    return start(process.execPath, [...SOURCE, resolvePath("../../examples/queue/server.ts")], {
      env
    })
  })
  await Promise.all(replicas.map((instance) => waitForOutput(instance, "http://")))
  const { HttpQueue } = await loadAdapter("http")
  return {
    name: "**examples/queue**, three replicas",
    code: ["examples/queue/queue.ts", "examples/queue/server.ts", "bench/workloads/queue/http.ts"],
    queue: fromPullQueue(new HttpQueue(ports.map((port) => `http://127.0.0.1:${port}`))),
    kill: async () => {
      const main = resolvePath("../../packages/quorate-replicated/src/cli/main.ts")
      const args = [...SOURCE, main, "state", nodes[0]!]
      const { stdout } = await execute(process.execPath, args)
      const [, leader] = /^(\S+) +leader/m.exec(stdout)!
      await kill(replicas[nodes.indexOf(leader!)]!)
    }
  }
}

/** Returns the named user's IDs if this process is root, because PostgreSQL cannot run as root. */
const lookUpUser = (name: string): { readonly uid?: number; readonly gid?: number } => {
  if (process.getuid!() !== 0) return {}
  const [uid, gid] = ["-u", "-g"].map((flag) => Number(execFileSync("id", [flag, name])))
  return { uid: uid!, gid: gid! }
}

const startPostgres = async (): Promise<QueueSystem> => {
  const debian = "/usr/lib/postgresql"
  const version = existsSync(debian) ? readdirSync(debian).sort().at(-1)! : undefined
  const program = (name: string) => (version ? join(debian, version, "bin", name) : name)
  const user = lookUpUser("postgres")
  const home = join(folder, "postgres")
  mkdirSync(home)
  if (user.uid !== undefined) chownSync(home, user.uid, user.gid!)
  const run = (name: string, ...args: ReadonlyArray<string>) =>
    execute(program(name), args, { cwd: home, ...user })
  const [primary, standby] = (await findFreePorts(2)) as [number, number]
  const serve = async (data: string, port: number) => {
    const settings = ["listen_addresses=127.0.0.1", "unix_socket_directories=", `port=${port}`]
    const options = settings.flatMap((setting) => ["-c", setting])
    const server = start(program("postgres"), ["-D", data, ...options], { cwd: home, ...user })
    await waitForOutput(server, "ready to accept")
    return server
  }
  const urlOf = (port: number): string => `postgres://queue@127.0.0.1:${port}/postgres`
  await run("initdb", "-D", "1", "-A", "trust", "-U", "queue", "--locale=C", "-E", "UTF8")
  const first = await serve("1", primary)
  await run("pg_basebackup", "-d", urlOf(primary), "-D", "2", "-R")
  await serve("2", standby)
  // Make commits wait for the standby. The setting is applied after the base backup, so the standby
  // does not inherit it. Once promoted, the standby would otherwise wait for a standby of its own.
  const wait = "ALTER SYSTEM SET synchronous_standby_names = '*'"
  await run("psql", urlOf(primary), "-c", wait, "-c", "SELECT pg_reload_conf()")
  const { PostgresQueue } = await loadAdapter("postgres")
  const queue = new PostgresQueue([urlOf(primary), urlOf(standby)], WORKERS)
  await queue.init()
  return {
    name: "PostgreSQL with a synchronous standby",
    code: ["bench/workloads/queue/postgres.ts"],
    queue: fromPullQueue(queue),
    kill: async () => {
      await kill(first)
      await sleep(DETECT_MS)
      await run("psql", urlOf(standby), "-c", "SELECT pg_promote()")
    }
  }
}

const startRedis = async (): Promise<QueueSystem> => {
  const [primary, replica, sentinel] = (await findFreePorts(3)) as [number, number, number]
  const serve = async (port: number, ready: string, ...extraArgs: ReadonlyArray<string>) => {
    const dir = join(folder, `redis-${port}`)
    mkdirSync(dir)
    const baseArgs = ["--port", `${port}`, "--bind", "127.0.0.1", "--dir", dir, "--save", ""]
    const synced = ["--appendonly", "yes", "--appendfsync", "always"]
    const server = start("redis-server", [...baseArgs, ...synced, ...extraArgs])
    await waitForOutput(server, ready)
    return server
  }
  const first = await serve(primary, "Ready to accept", "--min-replicas-to-write", "1")
  // The replica omits `--min-replicas-to-write`, so that it accepts writes once it is promoted.
  await serve(replica, "Finished with success", "--replicaof", "127.0.0.1", `${primary}`)
  const file = join(folder, "sentinel.conf")
  const watch = [
    `monitor queue 127.0.0.1 ${primary} 1`,
    `down-after-milliseconds queue ${DETECT_MS}`,
    "failover-timeout queue 5000"
  ]
  const lines = [`port ${sentinel}`, "bind 127.0.0.1", ...watch.map((it) => `sentinel ${it}`)]
  writeFileSync(file, `${lines.join("\n")}\n`)
  await waitForOutput(start("redis-server", [file, "--sentinel"]), "+slave")
  const { BullQueue } = await loadAdapter("bullmq")
  return {
    name: "BullMQ on Redis with a replica and Sentinel",
    code: ["bench/workloads/queue/bullmq.ts"],
    queue: new BullQueue(sentinel),
    kill: () => kill(first)
  }
}

/** Drives one system's workload, and records which jobs were added and executed. */
class JobTracker {
  readonly added = new Set<string>()
  readonly worked = new Map<string, number>()
  count = 0
  isAdding = true
  private readonly queue: Queue
  private next = 0
  /** The longest gap between two job executions. */
  longestMs = 0
  lastMs = performance.now()

  constructor(queue: Queue) {
    this.queue = queue
  }

  async add(): Promise<void> {
    const id = `job-${this.next++}`
    for (let isAdded = false; !isAdded; ) {
      // Retrying is safe, because jobs are deduplicated by ID.
      const added = this.queue.add(id, { to: "ann" }).then(() => true)
      isAdded = await added.catch(() => sleep(50, false))
    }
    this.added.add(id)
  }

  work(): () => Promise<unknown> {
    return this.queue.work(WORKERS, LEASE_MS, async (id) => {
      const nowMs = performance.now()
      this.longestMs = Math.max(this.longestMs, nowMs - this.lastMs)
      this.lastMs = nowMs
      this.count++
      this.worked.set(id, (this.worked.get(id) ?? 0) + 1)
      if (this.isAdding) await this.add()
    })
  }
}

/** Returns the throughput in jobs per second. */
const measure = async (jobs: JobTracker, seconds: number): Promise<number> => {
  const stop = jobs.work()
  await sleep(500)
  const [before, beganMs] = [jobs.count, performance.now()]
  await sleep(seconds * 1_000)
  const rate = ((jobs.count - before) * 1_000) / (performance.now() - beganMs)
  await stop()
  return rate
}

/** Kills the leader, drains the queue, and reports the pause and any lost or duplicated jobs. */
const measureFailover = async (system: QueueSystem, jobs: JobTracker) => {
  const stop = jobs.work()
  await sleep(3_000)
  const known = jobs.added.size
  jobs.longestMs = 0
  await system.kill()
  await sleep(RECOVER_MS)
  const pauseMs = Math.max(jobs.longestMs, performance.now() - jobs.lastMs)
  jobs.isAdding = false
  const missing = () => [...jobs.added].filter((id) => !jobs.worked.has(id)).length
  while (missing() > 0 && performance.now() - jobs.lastMs < RECOVER_MS) await sleep(100)
  const twice = [...jobs.worked.values()].filter((times) => times > 1).length
  void stop()
  return { known, pauseMs, lost: missing(), twice }
}

const formatNumber = (value: number): string => Number(value.toPrecision(3)).toLocaleString("en-US")

const systems = [await startQuorate(), await startPostgres(), await startRedis()]
const all = systems.map((system) => ({
  system,
  jobs: new JobTracker(system.queue),
  rates: [] as Array<number>
}))
for (const { jobs } of all) {
  await Promise.all(Array.from({ length: JOBS }, () => jobs.add()))
  await measure(jobs, WARMUP_SECONDS)
}
for (let window = 1; window <= WINDOWS; window++)
  for (const { system, jobs, rates } of all) {
    rates.push(await measure(jobs, SECONDS))
    process.stderr.write(
      `${window}/${WINDOWS} ${system.name}: ${formatNumber(rates.at(-1)!)} jobs/s\n`
    )
  }
/** Counts the lines that are neither blank nor comments. */
const countLines = (files: ReadonlyArray<string>): number =>
  files
    .flatMap((file) => readFileSync(file, "utf8").split("\n"))
    .filter((line) => !/^\s*($|\/\/|\/?\*)/.test(line)).length

const rows: Array<ReadonlyArray<string>> = []
for (const { system, jobs, rates } of all) {
  const { known, pauseMs, lost, twice } = await measureFailover(system, jobs)
  const sorted = rates.toSorted((one, other) => one - other)
  const range = `${formatNumber(sorted[0]!)} to ${formatNumber(sorted.at(-1)!)}`
  rows.push([
    system.name,
    `${countLines(system.code)}`,
    `${formatNumber(sorted[sorted.length >> 1]!)} (${range})`,
    `${lost} of ${known.toLocaleString("en-US")}`,
    `${twice}`,
    (pauseMs / 1_000).toFixed(1)
  ])
}
const titles = [
  "System",
  "Lines of code",
  "Throughput (jobs/s)",
  "Lost jobs",
  "Duplicated jobs",
  "Failover pause (s)"
]
const machine = `${cpus().length} x ${cpus()[0]?.model} with Node ${process.versions.node}`
const busy = loadavg()[1]!.toFixed(1)
const when = new Date().toISOString().slice(0, 10)
console.log(`${formatMarkdownTable([titles, ...rows])}\n\n${when}, ${machine}, load ${busy}`)
process.exit()
