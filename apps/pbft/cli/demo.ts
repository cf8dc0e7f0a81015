/**
 * `npm run demo:pbft`: four nodes on this machine keep a ledger. The primary lies, then the next
 * one is killed, and no token is made or lost. Ends with a page that shows the second view change.
 */
import { type ChildProcess, spawn } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { createServer } from "node:net"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { fileURLToPath } from "node:url"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Telemetry } from "quorate"
import { NodeGroup, runMain } from "quorate/platform-node"
import { renderRunPage } from "#internal/testing"
import { makeClient } from "../client.ts"
import { ledger, TOKENS } from "../ledger.ts"
import { Pbft } from "../protocol.ts"
import { getKeyPath, writeGroup } from "./groupFiles.ts"

const MAIN = fileURLToPath(new URL("main.ts", import.meta.url))
const NODES = [1, 2, 3, 4]
/** The page shows so much before the kill, and after the first answer that follows it. */
const DIAGRAM_MARGIN_MS = 50

const startMs = Date.now()
const log = (what: string): void =>
  console.log(`${((Date.now() - startMs) / 1000).toFixed(1).padStart(5)} s  ${what}`)

const findFreeAddress = async (): Promise<string> => {
  const server = createServer().listen(0, "127.0.0.1")
  await once(server, "listening")
  const { port } = server.address() as { port: number }
  server.close()
  return `127.0.0.1:${port}`
}

/** The nodes, as processes that end with this one. */
class LocalCluster {
  readonly dir = mkdtempSync(join(tmpdir(), "quorate-pbft-"))
  group = ""
  private readonly running = new Map<number, ChildProcess>()

  async open(): Promise<void> {
    this.group = writeGroup(this.dir, await Promise.all(NODES.map(findFreeAddress)))
  }

  async start(id: number, attack?: string): Promise<void> {
    const data = join(this.dir, `data-${id}`)
    const args = ["--group", this.group, "--id", `${id}`, "--data-dir", data, "--init"]
    const own = ["--key", getKeyPath(this.dir, id), "--events", this.events(id)]
    const command = attack === undefined ? ["serve"] : ["attack", "--strategy", attack]
    const child = spawn(
      process.execPath,
      [...process.execArgv, MAIN, ...command, ...args, ...own],
      {
        stdio: ["ignore", "pipe", "ignore", "ipc"]
      }
    )
    this.running.set(id, child)
    // A node prints its first line once it serves.
    await once(child.stdout!, "data")
    child.stdout!.resume()
  }

  async stop(id: number, signal: "SIGTERM" | "SIGKILL"): Promise<void> {
    const child = this.running.get(id)
    this.running.delete(id)
    if (child === undefined || child.exitCode !== null) return
    child.kill(signal)
    await once(child, "exit")
  }

  /** Stops all, and returns what they have recorded. */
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

const bank = makeClient(ledger, { timeoutMs: 60_000 })
const openAccount = (name: string) => bank.submit({ operation: { case: "open", value: name } })

/** Moves tokens to and fro for so long, and at least once. Tells how long that took. */
const runTransfers = Effect.fnUntraced(function* (forMs: number) {
  const untilMs = Date.now() + forMs
  let [count, longestMs] = [0, 0]
  do {
    const sentMs = Date.now()
    const [from, to] = count % 2 === 0 ? ["ann", "bob"] : ["bob", "ann"]
    yield* bank.submit({ operation: { case: "transfer", value: { from, to, tokens: 1 } } })
    longestMs = Math.max(longestMs, Date.now() - sentMs)
    count++
  } while (Date.now() < untilMs)
  return `transfers answered: ${count}; the longest took ${longestMs} ms`
})

const nodes = new LocalCluster()
const eventLog = new Telemetry.EventLog()

const program = Effect.gen(function* () {
  yield* openAccount("ann")
  yield* openAccount("bob")
  log(yield* runTransfers(1_500))
  yield* Effect.promise(() => nodes.stop(1, "SIGTERM"))
  yield* Effect.promise(() => nodes.start(1))
  const { primary } = yield* Pbft.use((pbft) => pbft.status(3, {}))
  log(`node 1 is correct again. Now somebody kills node ${primary}, the primary`)
  const killedMs = Date.now()
  yield* Effect.promise(() => nodes.stop(primary, "SIGKILL"))
  log(yield* runTransfers(0))
  const answeredMs = Date.now()
  yield* Effect.promise(() => nodes.start(primary))
  const { tokens } = yield* bank.submit({ operation: { case: "total", value: {} } })
  log(`${tokens} tokens: ${tokens === TOKENS ? "none was made or lost" : "THAT IS WRONG"}`)
  if (tokens !== TOKENS) process.exitCode = 1
  return [killedMs - DIAGRAM_MARGIN_MS, answeredMs + DIAGRAM_MARGIN_MS] as const
})

await nodes.open()
await Promise.all(NODES.map((id) => nodes.start(id, id === 1 ? "equivocate" : undefined)))
log("four nodes run. Node 1, the primary, proposes different batches to different nodes")

const links = Pbft.layer.pipe(
  Layer.provide(NodeGroup.layerFile(nodes.group)),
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
        renderRunPage({ title: "PBFT replaces a primary that was killed", events })
      )
      log(`the view change as a diagram: ${page}`)
    })
  ),
  runMain
)
