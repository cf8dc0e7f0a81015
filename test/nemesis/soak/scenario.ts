/**
 * A soak test, which makes many reliable broadcast calls while connections are cut continually.
 *
 * Every call must be answered, and each node must deliver it exactly once. The one exception is a
 * node that falls so far behind that its peers no longer retain the call's messages. That node must
 * report the call as lost instead. Memory must stay flat, and no table (an internal collection,
 * such as the pending calls) may exceed its limit.
 */
import { join } from "node:path"
import { NodeGroup } from "quorate/platform-node"
import { Network } from "../core/network.ts"
import { choice, flag, integer, type ValuesOf } from "../core/options.ts"
import { makeSourceCommand } from "../core/process.ts"
import { type Run, type Scenario, STALL_MS } from "../core/run.ts"
import { Worker } from "../core/worker.ts"
import { Monitor, type SoakWorker } from "./monitor.ts"
import type { CallCounts, Sample, Settings } from "./worker.ts"

const POLL_MS = 100
const DRAIN_POLL_MS = 500
/** The minimum interval between samples, because a sample forces a garbage collection. */
const SAMPLE_MS_MIN = 4_000
/** The tables of clients and nodes that are empty when no call is pending. */
const CALL_TABLES = ["calls", "timers", "waiting", "instances", "running", "effects"]

const OPTIONS = {
  calls: integer("Number of calls", 20_000, [100, 100_000_000]),
  seconds: integer("Stop making calls after this many seconds", undefined, [1, 100_000_000]),
  nodes: integer("Number of nodes", 4, [4, 31]),
  inflight: integer("Number of concurrent calls", 64, [1, 512]),
  interrupt: integer("Percentage of calls that the client interrupts", 0, [0, 100]),
  "cut-every": integer("Milliseconds between connection cuts, or 0 for none", 200, [0, 3_600_000]),
  transport: choice("Transport between the nodes", "http2", ["http2", "unary"]),
  security: choice("Link security", "plaintext", ["plaintext", "encrypted"]),
  durable: flag("Persist the nodes' messages")
}
type Options = ValuesOf<typeof OPTIONS>

/** Starts the nodes, and then the client, which immediately begins its calls. */
const startWorkers = async (run: Run, network: Network, options: Options) => {
  const { calls, inflight, interrupt, transport, security, durable } = options
  const dataDirOf = (id: number): string => join(run.dir, `data-${id}`)
  const keys = network.addresses.map((_, i) => NodeGroup.createDataDir(dataDirOf(i + 1)))
  const hasKeys = durable || security !== "plaintext"
  const groupFile = run.writeJson("group.json", {
    group: "soak",
    faults: "byzantine",
    durable,
    security,
    clients: "any",
    transport,
    nodes: network.addresses.map((address, i) => {
      return { id: i + 1, address, ...(hasKeys && { key: keys[i]! }) }
    })
  })
  const start = async (id: number, role: Settings["role"]): Promise<SoakWorker> => {
    const settings = JSON.stringify({ calls, groupFile, role } satisfies Settings)
    const program = makeSourceCommand("test/nemesis/soak/worker.ts", settings)
    const command = () => program.toSpliced(1, 0, "--expose-gc")
    const env = network.envOf(id)
    const worker: SoakWorker = new Worker(run, { id, command, env, failOnExit: true })
    void run.supervise(worker.start())
    await run.until(`${worker.name} to start`, () => worker.isServing)
    return worker
  }
  const nodes = await Promise.all(
    keys.map((_, i) => {
      const id = i + 1
      const key = hasKeys ? join(dataDirOf(id), "key.pem") : undefined
      const dataDir = durable ? dataDirOf(id) : undefined
      return start(id, { kind: "node", id, key, dataDir })
    })
  )
  return { nodes, client: await start(0, { kind: "client", inflight, interrupt }) }
}

const cutConnections = async (
  run: Run,
  network: Network,
  everyMs: number,
  until: () => boolean
) => {
  for (await run.sleep(everyMs); !until(); await run.sleep(everyMs)) {
    const open = network.routes.filter(({ proxy }) => proxy.connections > 0)
    if (open.length === 0) continue
    const { proxy } = run.random.pick(open)
    // One connection in eight is closed gracefully.
    await run.inject("cut", async () => proxy.cut(run.random.chance(125) ? "end" : "reset"))
  }
}

const countLost = ({ dropped }: Sample): number => dropped["lost"] ?? 0

/**
 * Compares each node's count of delivered or lost calls with the calls that the client made. An
 * interrupted call may be missing, but then from all nodes, so the counts must also be equal.
 */
const findDeliveryViolations = (nodes: ReadonlyArray<Sample>, counts: CallCounts) => {
  const totals = nodes.map((sample) => sample.delivered + countLost(sample))
  return totals.flatMap((total, i) =>
    total >= counts.started - counts.interrupted && total <= counts.started && total === totals[0]
      ? []
      : `node ${i + 1} delivered or reported as lost ${total} of ${counts.started} calls`
  )
}

const findRetainedEntries = (name: string, { tables }: Sample) =>
  CALL_TABLES.flatMap((table) => (tables[table] ? `${name}: ${table} ${tables[table]}` : []))

/** Waits until the nodes have delivered all calls and released their state, then checks both. */
const checkCalls = async (run: Run, monitor: Monitor, counts: CallCounts): Promise<void> => {
  const { report } = run
  const deadlineMs = performance.now() + STALL_MS
  for (;;) {
    await run.sleep(DRAIN_POLL_MS)
    const samples = await monitor.sample()
    const nodes = samples.slice(1)
    const undelivered = findDeliveryViolations(nodes, counts)
    const retained = samples.flatMap((it, i) => findRetainedEntries(monitor.workers[i]!.name, it))
    if (undelivered.length + retained.length > 0 && performance.now() < deadlineMs) continue

    const delivered = nodes.map((it) => {
      return { once: it.delivered, duplicates: it.duplicates, lost: countLost(it) }
    })
    const dropped: Record<string, number> = {}
    for (const [reason, count] of nodes.flatMap((it) => Object.entries(it.dropped)))
      dropped[reason] = (dropped[reason] ?? 0) + count
    const details = { calls: counts, delivered, dropped }
    const lines = Object.entries(details).map(([name, it]) => `${name}: ${JSON.stringify(it)}`)
    report.addDetails(details, ...lines)

    const unanswered = counts.started - counts.answered - counts.interrupted
    report.check("every call succeeded", unanswered > 0 ? [`${unanswered} calls failed`] : [])
    report.check("every call was delivered", undelivered)
    report.check(
      "no call was delivered twice",
      nodes.flatMap(({ duplicates }, i) =>
        duplicates > 0 ? `node ${i + 1} delivered ${duplicates} calls more than once` : []
      )
    )
    report.check("no state outlives its call", retained)
    return
  }
}

export const soak: Scenario<Options> = {
  summary: "Check delivery and memory over many calls while connections are cut",
  options: OPTIONS,
  run: async (run, options) => {
    const network = await Network.open(run, options.nodes)
    const { nodes, client } = await startWorkers(run, network, options)
    const monitor = new Monitor(client, nodes)
    const isDone = () => client.status.counts !== undefined
    if (options["cut-every"] > 0)
      void run.supervise(cutConnections(run, network, options["cut-every"], isDone))

    const beganMs = performance.now()
    const seconds = () => (performance.now() - beganMs) / 1_000
    let sampled = { atMs: -Infinity, completed: 0 }
    for (; !isDone(); await run.sleep(POLL_MS)) {
      if (seconds() > (options.seconds ?? Infinity)) await client.call(STALL_MS, "stop")
      // The client publishes its progress after each percent of the calls.
      const { completed = 0 } = client.status
      if (completed === sampled.completed || performance.now() < sampled.atMs + SAMPLE_MS_MIN)
        continue
      sampled = { atMs: performance.now(), completed }
      await monitor.recordMemory()
      if (process.stderr.isTTY) console.error(`${completed} of ${options.calls} calls`)
    }

    const counts = client.status.counts!
    const callsPerSec = Math.round(counts.started / seconds())
    run.report.addDetails({ callsPerSec }, `${callsPerSec} calls/s`)
    await checkCalls(run, monitor, counts)
    monitor.addTo(run.report)
  }
}
