/**
 * `npm run demo:pbft` runs a ledger on four local replicas. The first primary equivocates and its
 * successor is killed, yet no token is created or lost. The demo then writes a message diagram of
 * the last view change.
 */
import { execFileSync } from "node:child_process"
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { createInterface } from "node:readline"
import { fileURLToPath } from "node:url"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Group, StateMachine, Telemetry } from "quorate"
import { NodeGroup, runMain } from "quorate/platform-node"
import { findFreePorts, NodeProcess } from "../../../cli/shared/nodeProcess.ts"
import { Ledger } from "../../../gen/pbft/v1/applications_pb.ts"
import { formatCount } from "../../../src/base/formatCount.ts"
import { renderRunPage } from "../../../src/testing/internal.ts"
import { TOKENS } from "../ledger.ts"
import { Pbft } from "../protocol.ts"
import { describeViewChanges, type LogLine } from "./viewChanges.ts"

const MAIN = fileURLToPath(new URL("main.ts", import.meta.url))
const QUORATE = fileURLToPath(new URL("../../../cli/main.ts", import.meta.url))
const NODES = [1, 2, 3, 4]
/** The time that the diagram includes before the kill and after the first reply that follows it. */
const DIAGRAM_MARGIN_MS = 50

const startMs = Date.now()
const log = (message: string): void =>
  console.log(`${((Date.now() - startMs) / 1000).toFixed(1).padStart(5)} s  ${message}`)

/** Runs the replicas as child processes that exit with this process. */
class LocalCluster {
  readonly dir = mkdtempSync(join(tmpdir(), "quorate-pbft-"))
  readonly group = join(this.dir, "group.json")
  /** The log lines of the correct nodes. */
  readonly logs: Array<LogLine> = []
  /** The running nodes that are not Byzantine. */
  readonly correct = new Set<number>()
  private readonly running = new Map<number, NodeProcess>()

  async open(): Promise<void> {
    const ports = await findFreePorts(NODES.length)
    const flags = ["--group=pbft", `--nodes=${NODES.length}`, "--durable", `--out=${this.dir}`]
    const addresses = ports.map((port) => `--address=127.0.0.1:${port}`)
    execFileSync(process.execPath, [...process.execArgv, QUORATE, "keygen", ...flags, ...addresses])
  }

  async start(id: number, attack?: string): Promise<void> {
    const command = attack === undefined ? ["serve"] : ["attack", "--strategy", attack]
    const dataDir = join(this.dir, `data-${id}`)
    const args = ["--group", this.group, "--data-dir", dataDir, "--events", this.events(id)]
    const node = new NodeProcess(id, [MAIN, ...command, ...args], { QUORATE_LOG: "json" })
    this.running.set(id, node)
    if (attack === undefined) {
      this.correct.add(id)
      const lines = createInterface({ input: node.child.stdout! })
      lines.on("line", (text) => this.logs.push(JSON.parse(text)))
    }
    await Effect.runPromise(node.started)
  }

  async stop(id: number, signal: "SIGTERM" | "SIGKILL"): Promise<void> {
    const node = this.running.get(id)
    this.running.delete(id)
    this.correct.delete(id)
    node?.child.kill(signal)
    await node?.exited
  }

  /** Stops all replicas and returns their recorded events. */
  async close(): Promise<ReadonlyArray<Telemetry.LoggedEvent>> {
    const ids = [...this.running.keys()]
    await Promise.all(ids.map((id) => this.stop(id, "SIGTERM")))
    const events = ids.flatMap((id) => JSON.parse(readFileSync(this.events(id), "utf8")).events)
    rmSync(this.dir, { recursive: true, force: true })
    return events
  }

  private events(id: number): string {
    return join(this.dir, `events-${id}.json`)
  }
}

const OPTIONS = { timeout: 60_000 }
const bank = StateMachine.client(Ledger, Pbft, OPTIONS)
const getStatus = (id: number) => Pbft.use((pbft) => pbft.status(id, {}, OPTIONS))
const openAccount = (name: string) => bank.open({ name })

/** Transfers a token back and forth for `forMs`, at least once, and returns a latency summary. */
const runTransfers = Effect.fnUntraced(function* (forMs: number) {
  const untilMs = Date.now() + forMs
  let [count, longestMs] = [0, 0]
  do {
    const sentMs = Date.now()
    const [from, to] = count % 2 === 0 ? ["ann", "bob"] : ["bob", "ann"]
    yield* bank.transfer({ from, to, tokens: 1 })
    longestMs = Math.max(longestMs, Date.now() - sentMs)
    count++
  } while (Date.now() < untilMs)
  return count === 1
    ? `Completed a transfer in ${longestMs} ms.`
    : `Completed ${formatCount(count, "transfer")}; the slowest took ${longestMs} ms.`
})

const nodes = new LocalCluster()
const eventLog = new Telemetry.EventLog()

let reportedView = 0

/** Prints the view changes that have not been printed yet, and returns the current primary. */
const reportViewChanges = Effect.gen(function* () {
  const statuses = yield* Effect.forEach(nodes.correct, getStatus)
  const { view, primary } = statuses.reduce((a, b) => (a.view < b.view ? b : a))
  if (view > reportedView) {
    const { system } = yield* Group
    for (const line of describeViewChanges(system, reportedView, view, nodes.logs.splice(0)))
      log(line)
    reportedView = view
  }
  return primary
})

const program = Effect.gen(function* () {
  // A primary that is still waiting for its peers would be replaced before it can equivocate.
  yield* Effect.forEach(NODES, getStatus)
  yield* openAccount("ann")
  yield* openAccount("bob")
  yield* reportViewChanges
  log(yield* runTransfers(1_500))
  yield* reportViewChanges
  yield* Effect.promise(() => nodes.stop(1, "SIGTERM"))
  yield* Effect.promise(() => nodes.start(1))
  log("Restarted node 1 as a correct node.")
  const primary = yield* reportViewChanges
  log(`Killing node ${primary}, the primary, with SIGKILL.`)
  const killedMs = Date.now()
  yield* Effect.promise(() => nodes.stop(primary, "SIGKILL"))
  const transfer = yield* runTransfers(0)
  const answeredMs = Date.now()
  yield* reportViewChanges
  log(transfer)
  yield* Effect.promise(() => nodes.start(primary))
  log(`Restarted node ${primary}.`)
  const { tokens } = yield* bank.getTotal({})
  log(
    tokens === TOKENS
      ? `The ledger still holds ${tokens} tokens: none were created or lost.`
      : `Safety violation: the ledger holds ${tokens} tokens, expected ${TOKENS}.`
  )
  if (tokens !== TOKENS) process.exitCode = 1
  return [killedMs - DIAGRAM_MARGIN_MS, answeredMs + DIAGRAM_MARGIN_MS] as const
})

await nodes.open()
await Promise.all(NODES.map((id) => nodes.start(id, id === 1 ? "equivocate" : undefined)))
log("Started 4 nodes. Node 1, the primary, is Byzantine: it sends conflicting proposals.")

const links = Pbft.layer.pipe(
  Layer.provideMerge(NodeGroup.layerFile(nodes.group)),
  Layer.provide(Telemetry.layerEventLog(eventLog))
)
program.pipe(
  Effect.provide(links),
  Effect.flatMap(([fromMs, toMs]) =>
    Effect.promise(async () => {
      const all = [...(await nodes.close()), ...eventLog.events()]
      const events = all
        .filter(({ atMs }) => atMs >= fromMs && atMs <= toMs)
        .sort((a, b) => a.atMs - b.atMs)
      const page = join(tmpdir(), "pbft-view-change.html")
      writeFileSync(
        page,
        renderRunPage({ title: "PBFT view change after the primary crashed", events })
      )
      log(`Wrote a message diagram of the last view change: ${page}`)
    })
  ),
  runMain
)
