/** `npm run soak`: many calls through a group whose connections are cut all the time. */
import { parseArgs } from "node:util"
import { LIMITS } from "../../../src/base/limits.ts"
import { Prng } from "../../../src/base/prng.ts"
import {
  computeBounds,
  findExceededBound,
  toGroupShape
} from "../../../src/testing/invariants/checkBounds.ts"
import { type FailUsage, makeIntegerParser, makeUsage, parseOrExit } from "../../lib/options.ts"
import { assessGrowth, formatVerdict, type Verdict } from "./memory.ts"
import { type Cluster, startCluster, type Worker } from "./processes.ts"
import { DeliveryTracker, makeSoakProtocol } from "./protocol.ts"
import type { Failures, Sample } from "./worker.ts"

const HELP = `Makes multiparty calls to nodes that run as processes of their own. A proxy stands
between every two of them, and between the client and each; it cuts one connection after the other.
In the end each call must have one answer, and each node's program must have received it once, but
for calls that the node reported as lost because it lagged by a whole window. Memory must not grow
after the first tenth of the calls, and no table may exceed its limit.

  npm run soak -- [options]

  --calls N         default 20000
  --nodes N         default 4
  --minutes M       stops making calls after M minutes; default: no limit
  --open N          calls at once; default 64
  --interrupt P     percent of the calls that the client interrupts at random moments; default 0
  --cut-every MS    one connection each MS milliseconds; default 200; 0: none
  --seed S          decides which connection is cut; default 1
  --transport T     http2 | unary: how the client calls | unary-alone: nodes too; default http2
  --links L         plaintext | encrypted; default plaintext
  --durable         nodes log their messages to disk
  --json            one JSON object on stdout
  --help            this text

Exit code: 0; 1 when something did not hold; 2 for wrong options.
`
const PROGRESS_MS = 5_000
const POLL_MS = 500
/** The longest delay that Node's timers take. */
const DELAY_MS_MAX = 2 ** 31 - 1
/** A sample costs each process two garbage collections. */
const SAMPLE_MS_MIN = 4_000
/** Every node delivers all calls within this time after the last answer. */
const DELIVER_MS_MAX = 60_000
/** The tables of clients and nodes that are empty when no call is open. */
const OPEN_CALLS = ["calls", "timers", "waiting", "instances", "running", "effects"]
const HEAP = { share: 0.1, leastMiB: 4 }
/** Shows only leaks outside the heap: it grows in steps, as the allocator takes more. */
const RSS = { share: 0.4, leastMiB: 96 }

const usage: FailUsage = makeUsage("soak")
const parseInteger = makeIntegerParser(usage)
const parseChoice = <T extends string>(name: string, text: string, names: ReadonlyArray<T>): T =>
  names.find((it) => it === text) ?? usage(`--${name} ${text} is none of ${names.join(", ")}`)

const readOptions = () => {
  const values = parseOrExit(usage, () =>
    parseArgs({
      options: {
        calls: { type: "string", default: "20000" },
        minutes: { type: "string", default: "1000000" },
        nodes: { type: "string", default: "4" },
        open: { type: "string", default: "64" },
        interrupt: { type: "string", default: "0" },
        "cut-every": { type: "string", default: "200" },
        seed: { type: "string", default: "1" },
        transport: { type: "string", default: "http2" },
        links: { type: "string", default: "plaintext" },
        durable: { type: "boolean", default: false },
        json: { type: "boolean", default: false },
        help: { type: "boolean", default: false }
      }
    })
  )
  if (values.help) {
    process.stdout.write(HELP)
    process.exit(0)
  }
  return {
    calls: parseInteger("calls", values.calls, 100, 100_000_000),
    nodes: parseInteger("nodes", values.nodes, 4, 31),
    minutes: parseInteger("minutes", values.minutes, 1, 1_000_000),
    open: parseInteger("open", values.open, 1, 512),
    interrupt: parseInteger("interrupt", values.interrupt, 0, 100),
    cutEveryMs: parseInteger("cut-every", values["cut-every"], 0, 3_600_000),
    seed: parseInteger("seed", values.seed, 1, 1_000_000),
    transport: parseChoice("transport", values.transport, ["http2", "unary", "unary-alone"]),
    links: parseChoice("links", values.links, ["plaintext", "encrypted"]),
    durable: values.durable,
    json: values.json
  }
}
type Options = ReturnType<typeof readOptions>

interface MemorySeries {
  readonly heap: Array<number>
  readonly rss: Array<number>
}

interface CallCounts {
  readonly made: number
  readonly answered: number
  readonly interrupted: number
  readonly failed: Failures
}

/** The calls that a node has delivered to its program. */
interface DeliveryCounts {
  /** Calls that were delivered. */
  readonly once: number
  /** Calls that were delivered again. */
  readonly again: number
  /** Calls that the node reported as lost, because it lagged by a whole window. */
  readonly lost: number
}

interface Result {
  readonly calls: number
  readonly answered: number
  readonly interrupted: number
  readonly failed: Failures
  readonly delivered: ReadonlyArray<DeliveryCounts>
  readonly cuts: number
  readonly seconds: number
  readonly callsPerSec: number
  readonly memory: ReadonlyArray<Verdict>
  /** The most that a node's table held, and its limit. */
  readonly tables: { readonly [table: string]: readonly [number, number] }
  readonly dropped: { readonly [reason: string]: number }
  readonly wrong: ReadonlyArray<string>
}

class Soak {
  private readonly options: Options
  private readonly cluster: Cluster
  private readonly random: Prng
  private readonly curves = new Map<string, MemorySeries>()
  private readonly tables: { [table: string]: number } = {}
  private readonly dropped: { [reason: string]: number } = {}
  private readonly wrong = new Set<string>()
  private readonly bounds: ReturnType<typeof computeBounds>
  private sampling: Promise<unknown> = Promise.resolve()
  private sampledMs = 0
  private ended = 0
  private cuts = 0

  constructor(options: Options, cluster: Cluster) {
    this.options = options
    this.cluster = cluster
    this.random = new Prng(options.seed)
    const { spec } = makeSoakProtocol(new DeliveryTracker(0))
    this.bounds = computeBounds(LIMITS, toGroupShape(spec, options.nodes))
  }

  async run(): Promise<Result> {
    const { options, cluster } = this
    const { client } = cluster
    const over = new Promise<CallCounts>((resolve) => {
      client.on((message) => {
        if (message.kind === "ended") resolve(message)
        if (message.kind !== "at") return
        this.ended = message.ended
        if (performance.now() < this.sampledMs + SAMPLE_MS_MIN) return
        this.sampledMs = performance.now()
        this.sampling = this.sampling.then(() => this.sample())
      })
    })
    const startMs = performance.now()
    await cluster.load()
    const cutting = options.cutEveryMs === 0 ? undefined : this.cutting(options.cutEveryMs)
    const telling = setInterval(() => this.tell(startMs), PROGRESS_MS)
    const enough = setTimeout(
      () => client.tell({ kind: "enough" }),
      Math.min(options.minutes * 60_000, DELAY_MS_MAX)
    )
    const ended = await over
    clearTimeout(enough)
    const seconds = (performance.now() - startMs) / 1000
    clearInterval(cutting)
    clearInterval(telling)
    await this.sampling
    return this.check(ended, seconds, await this.delivered(ended))
  }

  private cutting(everyMs: number): ReturnType<typeof setInterval> {
    return setInterval(() => {
      const there = this.cluster.proxies.filter(({ connections }) => connections > 0)
      if (there.length === 0) return
      const proxy = this.random.pick(there)
      this.cuts++
      // One connection in eight ends in good order.
      proxy.cut(this.random.chance(125) ? "end" : "reset")
    }, everyMs)
  }

  private tell(startMs: number): void {
    if (this.options.json) return
    const rate = this.ended / ((performance.now() - startMs) / 1000)
    const share = Math.round((100 * this.ended) / this.options.calls)
    process.stderr.write(`${share} %, ${this.cuts} cuts, ${rate.toFixed(0)} calls/s\n`)
  }

  /** Takes a sample of all processes. */
  private async sample(): Promise<void> {
    const { nodes, client } = this.cluster
    globalThis.gc?.()
    const memory = process.memoryUsage()
    this.record("proxies", memory.heapUsed + memory.arrayBuffers, memory.rss)
    await Promise.all([...nodes, client].map((worker) => this.sampleOf(worker)))
  }

  private async sampleOf(worker: Worker, record = true): Promise<Sample> {
    const it = await worker.ask({ kind: "sample" }, "sample")
    if (record) this.record(worker.name, it.heapBytes, it.rssBytes)
    if (worker === this.cluster.client) return it
    const full = findExceededBound({ ...this.zeros(), ...it.tables }, this.bounds)
    if (full !== undefined) this.wrong.add(`${worker.name}: ${full}`)
    for (const [table, count] of Object.entries(it.tables)) {
      this.tables[table] = Math.max(count, this.tables[table] ?? 0)
    }
    return it
  }

  private zeros(): { readonly [table: string]: number } {
    return Object.fromEntries(Object.keys(this.bounds).map((table) => [table, 0]))
  }

  private record(name: string, heap: number, rss: number): void {
    const curve = this.curves.get(name) ?? { heap: [], rss: [] }
    this.curves.set(name, curve)
    curve.heap.push(heap)
    curve.rss.push(rss)
  }

  /**
   * Waits until all nodes have delivered all calls and keep nothing of them, or time is up. A call
   * that was interrupted is delivered by all nodes or by none.
   */
  private async delivered(ended: CallCounts): Promise<ReadonlyArray<DeliveryCounts>> {
    const { nodes, client } = this.cluster
    const untilMs = performance.now() + DELIVER_MS_MAX
    for (;;) {
      await new Promise((resolve) => setTimeout(resolve, POLL_MS))
      const samples = await Promise.all(nodes.map((node) => this.sampleOf(node, false)))
      const told = samples.map(({ delivered: once, again, dropped }) => ({
        once,
        again,
        lost: dropped["lost"] ?? 0
      }))
      const counts = told.map(({ once, lost }) => once + lost)
      const least = ended.made - ended.interrupted
      const all = counts.every((count) => count >= least && count === counts[0])
      const kept = [await this.sampleOf(client, false), ...samples].flatMap(({ tables }, node) =>
        OPEN_CALLS.flatMap((table) => (tables[table] ? [`${node}: ${table} ${tables[table]}`] : []))
      )
      if (!(all && kept.length === 0) && performance.now() < untilMs) continue
      for (const what of kept) this.wrong.add(`kept without a call, by node ${what}`)
      for (const { dropped } of samples) {
        for (const [reason, count] of Object.entries(dropped)) {
          this.dropped[reason] = (this.dropped[reason] ?? 0) + count
        }
      }
      return told
    }
  }

  private check(
    { made: calls, answered, interrupted, failed }: CallCounts,
    seconds: number,
    delivered: Result["delivered"]
  ): Result {
    const { wrong, cuts, dropped } = this
    const first = delivered[0]!.once + delivered[0]!.lost
    const silent = calls - answered - interrupted
    if (silent > 0) wrong.add(`${silent} calls were not answered`)
    for (const [i, { once, again, lost }] of delivered.entries()) {
      const count = once + lost
      if (count < calls - interrupted || count > calls || (i > 0 && count !== first)) {
        wrong.add(`node ${i + 1} delivered ${once} of ${calls} calls, and reported ${lost} as lost`)
      }
      if (again > 0) wrong.add(`node ${i + 1} delivered ${again} calls more than once`)
    }
    const memory = [...this.curves].flatMap(([name, { heap, rss }]) => [
      assessGrowth(`${name} heap`, heap, HEAP),
      assessGrowth(`${name} rss`, rss, RSS)
    ])
    for (const { name, flat } of memory) if (!flat) wrong.add(`the memory of ${name} rises`)
    const tables = Object.fromEntries(
      Object.entries(this.tables).flatMap(([table, most]) =>
        this.bounds[table] === undefined ? [] : [[table, [most, this.bounds[table]] as const]]
      )
    )
    return {
      calls,
      answered,
      interrupted,
      failed,
      delivered,
      cuts,
      seconds,
      callsPerSec: calls / seconds,
      memory,
      tables,
      dropped,
      wrong: [...wrong]
    }
  }
}

const formatResult = (it: Result): string => {
  const failed = Object.entries(it.failed).map(([code, count]) => `, ${count} ${code}`)
  const told = Object.entries(it.dropped).map(([reason, count]) => `${reason} ${count}`)
  const tables = Object.entries(it.tables).map(([table, [most, limit]]) => {
    return `${table.padEnd(14)} ${String(most).padStart(12)} of ${limit}`
  })
  return [
    `${it.calls} calls, ${it.answered} answered, ${it.interrupted} interrupted${failed.join("")}`,
    `delivered by node: ${it.delivered.map(({ once }) => once).join(", ")}; ` +
      `again: ${it.delivered.map(({ again }) => again).join(", ")}; ` +
      `lost by lagging a window: ${it.delivered.map(({ lost }) => lost).join(", ")}`,
    `${it.cuts} cuts in ${it.seconds.toFixed(0)} s, ${it.callsPerSec.toFixed(0)} calls/s`,
    `dropped: ${told.join(", ") || "nothing"}`,
    "memory, a sample for each hundredth of the calls, checked after the first tenth:",
    ...it.memory.map(formatVerdict),
    "the most that a node's table held, and its limit:",
    ...tables,
    ...it.wrong.map((what) => `WRONG: ${what}`),
    it.wrong.length === 0 ? "all held" : `${it.wrong.length} things did not hold`,
    ""
  ].join("\n")
}

const options = readOptions()
let cluster: Cluster | undefined
const exitWithError = async (why: string): Promise<void> => {
  process.stderr.write(`soak: ${why}\n`)
  await cluster?.stop()
  process.exit(1)
}
for (const signal of ["SIGINT", "SIGTERM"] as const) process.on(signal, () => exitWithError(signal))
cluster = await startCluster(options, exitWithError)
const result = await new Soak(options, cluster).run()
await cluster.stop()
process.stdout.write(options.json ? `${JSON.stringify(result)}\n` : formatResult(result))
process.exitCode = result.wrong.length === 0 ? 0 : 1
