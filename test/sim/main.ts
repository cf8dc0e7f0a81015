/**
 * `npm run sim`: runs a protocol in the deterministic simulator, once per seed. Seeds are split
 * into chunks that worker threads run in parallel, and the results are combined in seed order so
 * that they do not depend on the number of threads.
 */
import { writeFileSync } from "node:fs"
import { availableParallelism, tmpdir } from "node:os"
import { join, relative } from "node:path"
import { parseArgs } from "node:util"
import { Worker } from "node:worker_threads"
import type { NetworkKind } from "../../src/testing/internal.ts"
import {
  EventHash,
  FAULT_KINDS,
  type RecordedRun,
  type Recovery,
  renderRunPage,
  serializeRun,
  sumTrafficByKind
} from "../../src/testing/internal.ts"
import {
  type FailUsage,
  formatChoices,
  makeIntegerParser,
  makeUsage,
  parseOrExit
} from "../../tools/lib/options.ts"
import { CLUSTER } from "./cluster/seeds.ts"
import { parseDropList } from "./dropList.ts"
import { GROUP_FILES, loadSimulation } from "./groupFiles.ts"
import { modelCheckAll } from "./modelCheck.ts"
import { RUNS } from "./protocols.ts"
import type { BatchResult, SeedBatch } from "./seedBatch.ts"
import { runSeeds } from "./seeds.ts"
import { SMALL_GROUPS } from "./smallGroups.ts"

/** The number of runs that a thread performs between two progress checks. */
const CHUNK = 20

const HELP = `Usage: npm run sim -- --protocol NAME [options]
       npm run sim -- --group FILE [--protocol NAME] [options]
       npm run sim -- --model-check [--protocol NAMES] [--seconds S]

Run a protocol in the deterministic simulator, once per seed, and check every run.

Options:
  --protocol NAME   Protocol to simulate, or "all" for each of these in sequence:
${formatChoices(Object.keys(RUNS), 22)}
                    "cluster" simulates the production stack below Cluster.layer; its faults are
                    power loss, torn writes, corruption, partitions, misrouted addresses, disk
                    loss and resizing. It is not part of "all", and does not support --nodes,
                    --network, --traffic, --diagram or a fault list
  --group FILE      Simulate a group file, or "all" for every group file in this repository.
                    A file that is not listed in test/sim/groupFiles.ts requires --protocol
  --nodes N         Number of nodes (default: set per protocol, usually 3, or 4 if Byzantine)
  --seed S          Seed of the first run; each further run adds 1 (default: 1)
  --runs N          Number of runs (default: 100)
  --faults FAULTS   Faults to inject (default: none)
                      none: short message delays only
                      all: partitions, delays and crashes, at protocol events or at random times;
                        disk stalls, failures and loss, and client crashes;
                        in a Byzantine group, also f Byzantine nodes and equivocating clients
                      A,B: only the listed kinds, without Byzantine nodes. The kinds are:
${formatChoices(FAULT_KINDS, 24)}
  --network NAME    Network model (default: envelopes)
                      envelopes: whole messages over simple connections; the fastest model
                      links: production links over slow byte streams that break and are corrupted
                      both: envelopes, then links
  --workers N       Number of worker threads, 0 for none, or "auto" for one per core. Results do
                    not depend on this option (default: auto above ${2 * CHUNK} runs, otherwise 0)
  --drop LIST       Skip planned faults by number: "2,5-7" skips four of them
  --shrink          Shrink each failing run to the faults that are needed to reproduce it
  --json            Print one JSON object per protocol and network, with these fields: protocol,
                    network, runs, failures, decided (completed calls), steps, stepsPerSec,
                    seconds, virtualSeconds, logHash (over the events of all runs), traffic and,
                    for leader-based protocols, recovery (failovers, longestMs, boundMs)
  --traffic         Print the number of messages and bytes for each kind of message
  --diagram FILE    Write the run as an HTML space-time diagram, or as recorded events if FILE
                    ends in .json. Requires --runs 1 and a single protocol
  --trace           Print the events of each run to stderr
  --model-check     Explore every interleaving of small configurations, one per core. --protocol
                    then takes a comma-separated list of configurations (default: all):
${formatChoices(Object.keys(SMALL_GROUPS), 22)}
  --seconds S       CPU time limit per configuration for --model-check (default: 60)
  --help            Show this help

Examples:
  npm run sim -- --protocol paxos --runs 1000 --faults all
  npm run sim -- --protocol pbft --seed 7 --runs 1 --diagram run.html
  npm run sim -- --model-check --protocol decree,register

Exit code: 0 if all runs passed, 1 if a run violated a property, 2 for invalid options.
Each reported simulation failure includes the command that reproduces it.
`
const FAILURES_SHOWN = 10
const PROGRESS_MS = 5_000

const NETWORKS: { readonly [name: string]: ReadonlyArray<NetworkKind> } = {
  envelopes: ["envelopes"],
  links: ["links"],
  both: ["envelopes", "links"]
}

const usage: FailUsage = makeUsage("sim")
const parseInteger = makeIntegerParser(usage)

const readOptions = () =>
  parseOrExit(usage, () =>
    parseArgs({
      options: {
        protocol: { type: "string" },
        group: { type: "string" },
        nodes: { type: "string" },
        seed: { type: "string", default: "1" },
        runs: { type: "string", default: "100" },
        faults: { type: "string", default: "none" },
        network: { type: "string", default: "envelopes" },
        workers: { type: "string" },
        drop: { type: "string", default: "" },
        shrink: { type: "boolean", default: false },
        json: { type: "boolean", default: false },
        traffic: { type: "boolean", default: false },
        diagram: { type: "string" },
        trace: { type: "boolean", default: false },
        "model-check": { type: "boolean", default: false },
        seconds: { type: "string", default: "60" },
        help: { type: "boolean", default: false }
      }
    })
  )

/** Runs a batch of seeds, either in this thread or in a worker. */
type RunSeeds = (seeds: SeedBatch) => Promise<BatchResult>

const workers: Array<Worker> = []
/** Each thread loads about 500 modules, and Node's compile cache halves the time that it takes. */
const env = { ...process.env, NODE_COMPILE_CACHE: join(tmpdir(), "quorate-compiled") }
const startWorker = (): RunSeeds => {
  const worker = new Worker(new URL("./seedsWorker.ts", import.meta.url), { env })
  workers.push(worker)
  return (seeds) =>
    new Promise((resolve, reject) => {
      worker.removeAllListeners()
      worker.once("message", resolve)
      worker.once("error", reject)
      worker.postMessage(seeds)
    })
}

/**
 * Aggregates the results of chunks. Chunks can finish in any order, so early results are buffered
 * and hashed in seed order, which keeps the combined hash reproducible.
 */
class Totals {
  failures = 0
  decided = 0
  steps = 0
  virtualMs = 0
  runs = 0
  traffic: BatchResult["traffic"] = {}
  recorded: RecordedRun | undefined
  /** The number of measured leader failures, and the slowest recovery among them. */
  failovers = 0
  slowest: Recovery | undefined
  private readonly hash = new EventHash()
  private readonly outOfOrder = new Map<number, BatchResult>()
  private nextChunk = 0

  /** @param chunkIndex the chunk's position in seed order, starting at 0 */
  add(chunkIndex: number, result: BatchResult): void {
    this.outOfOrder.set(chunkIndex, result)
    for (
      let next = this.outOfOrder.get(this.nextChunk);
      next;
      next = this.outOfOrder.get(this.nextChunk)
    ) {
      this.outOfOrder.delete(this.nextChunk++)
      for (const hash of next.hashes) this.hash.text(hash)
      for (const recovery of next.recoveries) {
        this.failovers++
        if (recovery.latencyMs > (this.slowest?.latencyMs ?? -1)) this.slowest = recovery
      }
    }
    for (const report of result.failures) {
      if (++this.failures <= FAILURES_SHOWN) process.stderr.write(report)
    }
    this.decided += result.answered
    this.steps += result.steps
    this.virtualMs += result.virtualMs
    this.runs += result.hashes.length
    this.recorded = result.recorded
    this.traffic = sumTrafficByKind(toTrafficRows(this.traffic), toTrafficRows(result.traffic))
  }

  get logHash(): string {
    return this.hash.digest()
  }
}

const toTrafficRows = (traffic: BatchResult["traffic"]) =>
  Object.entries(traffic).map(([kind, amount]) => ({ kind, ...amount }))

type Values = ReturnType<typeof readOptions>

/** A protocol, a group file, or both. */
type Target = Pick<SeedBatch, "protocol" | "group">

/** Returns the kinds of faults that `--faults` lists, or `undefined` for "all" and "none". */
const parseFaultKinds = (faults: string): SeedBatch["only"] =>
  faults === "all" || faults === "none"
    ? undefined
    : faults
        .split(",")
        .map(
          (name) =>
            FAULT_KINDS.find((kind) => kind === name) ??
            usage(
              `invalid --faults "${name}": expected all, none or a list ` +
                `of ${FAULT_KINDS.join(", ")}`
            )
        )

/** Simulates one target, and returns the number of runs that failed. */
const simulateAll = async (
  target: Target,
  network: NetworkKind,
  values: Values,
  runners: ReadonlyArray<RunSeeds>
): Promise<number> => {
  const protocol = target.group ?? target.protocol!
  const { nodes: defaultNodes, learners } = RUNS[protocol] ?? {}
  const nodes =
    values.nodes === undefined ? defaultNodes : parseInteger("nodes", values.nodes, 1, 64)
  if (learners !== undefined && nodes !== defaultNodes)
    return usage(
      `invalid --nodes "${nodes}": the learners of ${protocol} require ${defaultNodes} nodes`
    )
  const first = parseInteger("seed", values.seed, 0, 2 ** 52)
  const runs = parseInteger("runs", values.runs, 1, 10_000_000)
  const batchOptions = {
    ...target,
    nodes,
    faults: values.faults === "none" ? "none" : "all",
    only: parseFaultKinds(values.faults),
    network,
    drop: parseDropList(values.drop, (position) => parseInteger("drop", position, 1, 1_000_000)),
    shrink: values.shrink,
    record: values.diagram !== undefined
  } as const
  const totals = new Totals()
  const startMs = performance.now()
  let printedMs = startMs
  let chunk = 0
  const work = async (run: RunSeeds): Promise<void> => {
    for (let at = chunk++; at * CHUNK < runs; at = chunk++) {
      const count = Math.min(CHUNK, runs - at * CHUNK)
      totals.add(
        at,
        await run({ ...batchOptions, first: first + at * CHUNK, count, trace: values.trace })
      )
      if (performance.now() < printedMs + PROGRESS_MS) continue
      printedMs = performance.now()
      const done = `${totals.runs} of ${runs} runs, ${totals.failures} failures`
      process.stderr.write(`${formatRunName(protocol, network)}: ${done}\n`)
    }
  }
  await Promise.all(runners.map(work))
  printTotals({ protocol, network }, values, totals, Math.round(performance.now() - startMs) / 1000)
  if (values.diagram !== undefined) writeRun(values.diagram, totals.recorded!)
  return totals.failures
}

const writeRun = (file: string, run: RecordedRun): void =>
  writeFileSync(file, file.endsWith(".json") ? serializeRun(run) : renderRunPage(run))

interface RunLabel {
  readonly protocol: string
  readonly network: NetworkKind
}
const formatRunName = (protocol: string, network: NetworkKind): string =>
  network === "envelopes" ? protocol : `${protocol} over ${network}`

const printTotals = (label: RunLabel, values: Values, totals: Totals, seconds: number): void => {
  const { protocol, network } = label
  const { runs, failures, decided, steps, logHash, traffic, failovers, slowest } = totals
  const recovery = slowest && { failovers, longestMs: slowest.latencyMs, boundMs: slowest.boundMs }
  const stepsPerSec = Math.round(steps / Math.max(seconds, 0.001))
  const virtualSeconds = Math.round(totals.virtualMs / 1000)
  const line = {
    protocol,
    network,
    runs,
    failures,
    decided,
    steps,
    stepsPerSec,
    seconds,
    virtualSeconds
  }
  if (values.json) {
    process.stdout.write(`${JSON.stringify({ ...line, logHash, traffic, recovery })}\n`)
    return
  }
  process.stdout.write(
    `${formatRunName(protocol, network)}: ${runs} runs, ${failures} failures, ` +
      `${decided} calls completed, ${steps} steps in ${seconds} s (${stepsPerSec} ` +
      `steps/s), event hash ${logHash}\n`
  )
  if (recovery !== undefined) {
    process.stdout.write(
      `  longest recovery: ${recovery.longestMs} ms (bound: ${recovery.boundMs} ms), ` +
        `leader failures: ${failovers}\n`
    )
  }
  if (!values.traffic) return
  for (const [kind, { messages, bytes }] of Object.entries(traffic)) {
    process.stdout.write(`  ${kind}: ${messages} messages, ${bytes} bytes\n`)
  }
}

const modelCheck = async (protocol: string | undefined, seconds: number): Promise<void> => {
  const known = Object.keys(SMALL_GROUPS)
  const names = protocol === undefined || protocol === "all" ? known : protocol.split(",")
  const unknown = names.find((name) => !known.includes(name))
  if (unknown !== undefined)
    return usage(`unknown configuration "${unknown}": expected one of ${known.join(", ")}`)
  if (!(await modelCheckAll(names, seconds))) process.exitCode = 1
}

const protocolTargets = (protocol: string | undefined): ReadonlyArray<Target> => {
  const names = [...Object.keys(RUNS), CLUSTER, "all"]
  if (protocol === undefined)
    return usage(`missing option --protocol: expected one of ${names.join(", ")}`)
  if (!names.includes(protocol))
    return usage(`unknown protocol "${protocol}": expected one of ${names.join(", ")}`)
  return (protocol === "all" ? Object.keys(RUNS) : [protocol]).map((protocol) => ({ protocol }))
}

const groupTargets = (file: string, { protocol, nodes }: Values): ReadonlyArray<Target> => {
  if (nodes !== undefined)
    return usage("--nodes cannot be combined with --group: the group file lists the nodes")
  const groups = file === "all" ? Object.keys(GROUP_FILES) : [relative(".", file)]
  const isKnown =
    protocol === undefined ? Object.hasOwn(GROUP_FILES, groups[0]!) : Object.hasOwn(RUNS, protocol)
  if (!isKnown)
    return usage(
      `--group ${file} requires --protocol: expected one of ${Object.keys(RUNS).join(", ")}`
    )
  // An invalid file is reported here, before any thread starts.
  for (const group of groups)
    parseOrExit(usage, () => ({ values: loadSimulation(group, protocol) }))
  return groups.map((group) => ({ protocol, group }))
}

const main = async (): Promise<void> => {
  const values = readOptions()
  if (values.help) {
    process.stdout.write(HELP)
    return
  }
  const { protocol, group, faults } = values
  if (values["model-check"])
    return modelCheck(protocol, parseInteger("seconds", values.seconds, 1, 86_400))
  const targets = group === undefined ? protocolTargets(protocol) : groupTargets(group, values)
  const networks = NETWORKS[values.network]
  if (networks === undefined)
    return usage(
      `unknown network "${values.network}": expected one of ${Object.keys(NETWORKS).join(", ")}`
    )
  const hasEngineOnlyOption =
    parseFaultKinds(faults) ??
    values.nodes ??
    values.diagram ??
    (values.traffic || values.network !== "envelopes")
  if (protocol === CLUSTER && hasEngineOnlyOption)
    return usage(
      `--protocol ${protocol} does not support --nodes, --network, --traffic, --diagram ` +
        "or a list of --faults"
    )
  if (values.diagram !== undefined && (values.runs !== "1" || targets.length > 1))
    return usage("--diagram records a single run: pass --runs 1 and one protocol")
  // A worker takes over a second to load the protocols, so short jobs run in the main thread.
  const { workers: given = Number(values.runs) > 2 * CHUNK ? "auto" : "0" } = values
  const wanted = given === "auto" ? String(availableParallelism()) : given
  const threads = parseInteger("workers", wanted, 0, 64)
  const runners = threads === 0 ? [runSeeds] : Array.from({ length: threads }, startWorker)
  for (const target of targets) {
    for (const network of networks) {
      if ((await simulateAll(target, network, values, runners)) > 0) process.exitCode = 1
    }
  }
  await Promise.all(workers.map((worker) => worker.terminate()))
}

await main()
