/**
 * `npm run tool -- allocation`: measures the bytes that an operation allocates and promotes.
 *
 * Garbage collection is Quorate's largest cost, and byte counts are stable on a noisy machine where
 * timings are not. Each workload runs a fixed number of operations over real sockets. Its nodes
 * share one thread, so that the operating system's scheduler has little effect on batch sizes.
 */
import { fork } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { text } from "node:stream/consumers"
import { exitIfHelpRequested, makeUsage } from "../../tools/lib/options.ts"
import { formatMarkdownTable } from "../markdown.ts"
import { type HeapTraffic, measureHeapTraffic, NODE_FLAGS } from "./heapTraffic.ts"
import { WORKLOADS } from "./workloads.ts"

const NAMES = Object.keys(WORKLOADS)
const METRICS = ["allocated", "promoted", "external"] as const

exitIfHelpRequested(`Usage: npm run tool -- allocation [WORKLOAD...]

Measure the bytes that each operation allocates and promotes, and check them against the budgets in
bench/allocation/workloads.ts.

Arguments:
  WORKLOAD  One of ${NAMES.join(", ")} (default: all)

Options:
  -h, --help  Show this help

Example:
  npm run tool -- allocation pbft

Exit code: 0 on success, 1 if a workload failed or exceeded its budget, 2 for invalid arguments.
`)

const REAL_MS_PER_CLOCK_MS = 20

/**
 * Makes this machine appear very fast to the nodes and the client. On a busy machine, they would
 * otherwise react to delays, for example by sending a call to every node instead of the leader.
 */
const installSlowClock = (): void => {
  const now = performance.now.bind(performance)
  const startMs = now()
  performance.now = () => startMs + (now() - startMs) / REAL_MS_PER_CLOCK_MS
}

/** Makes `setInterval` follow the slow clock, so that a busy machine does not cause more ticks. */
const installSlowIntervals = (): void => {
  const setRealInterval = setInterval
  const setSlowInterval = (run: () => void, intervalMs: number) => {
    let lastMs = performance.now()
    return setRealInterval(() => {
      if (performance.now() < lastMs + intervalMs) return
      lastMs = performance.now()
      run()
    }, intervalMs)
  }
  Object.assign(globalThis, { setInterval: setSlowInterval })
}

const runChild = async (name: string, directory: string): Promise<void> => {
  process.on("disconnect", () => process.exit())
  const { start, waves, waveSize } = WORKLOADS[name]!
  installSlowIntervals()
  const operation = await start(directory)
  installSlowClock()
  const work = async (): Promise<void> => {
    for (let i = 0; i < waves; i++) await Promise.all(Array.from({ length: waveSize }, operation))
  }
  await work()
  process.send!(await measureHeapTraffic(work), () => process.exit())
}

const measure = async (name: string): Promise<HeapTraffic> => {
  const directory = mkdtempSync(join(tmpdir(), "quorate-allocation-"))
  const child = fork(import.meta.filename, [name, directory], {
    execArgv: [...process.execArgv, ...NODE_FLAGS],
    stdio: ["ignore", "ignore", "pipe", "ipc"]
  })
  let traffic: HeapTraffic | undefined
  child.once("message", (message: HeapTraffic) => (traffic = message))
  const [log] = await Promise.all([text(child.stderr!), once(child, "close")])
  rmSync(directory, { recursive: true })
  if (traffic === undefined) throw new Error(`workload ${name} failed:\n${log}`)
  return traffic
}

const main = async (names: ReadonlyArray<string>): Promise<void> => {
  const unknown = names.find((name) => !NAMES.includes(name))
  if (unknown !== undefined)
    makeUsage("allocation")(`unknown workload "${unknown}": expected one of ${NAMES.join(", ")}`)
  const rows = [["Workload", "Allocated (bytes/op)", "Promoted (bytes/op)", "External (bytes/op)"]]
  for (const name of names) {
    const { waves, waveSize, budget } = WORKLOADS[name]!
    const traffic = await measure(name)
    const row = [name]
    for (const metric of METRICS) {
      const bytes = Math.round(traffic[metric] / (waves * waveSize))
      row.push(bytes.toLocaleString("en-US"))
      if (bytes <= budget[metric]) continue
      console.error(`over budget: ${name}: ${bytes} ${metric} bytes/op (limit: ${budget[metric]})`)
      process.exitCode = 1
    }
    rows.push(row)
  }
  console.log(formatMarkdownTable(rows))
}

const args = process.argv.slice(2)
if (process.send === undefined) await main(args.length > 0 ? args : NAMES)
else await runChild(args[0]!, args[1]!)
