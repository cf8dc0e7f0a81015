/**
 * A worker process, which runs either one node or the client and its load generator. cluster.ts
 * starts it, locally or over SSH. The worker reads one JSON message per line from standard input
 * and exits when that input closes.
 */
import { writeFileSync, writeSync } from "node:fs"
import { writeFile } from "node:fs/promises"
import { Session } from "node:inspector/promises"
import { join } from "node:path"
import { createInterface } from "node:readline"
import { setTimeout as sleep } from "node:timers/promises"
import { LoadGenerator } from "#internal/platform-node"
import { loadBench } from "./registry.ts"
import type { Client, ClusterBench, ClusterSettings } from "./types.ts"
import { readOwnUsage, readProcessUsage } from "./usage.ts"
import type { FromWorker, ToWorker } from "./workerMessages.ts"

const STOP_MS_MAX = 1_000
/** The file descriptor for replies to the parent. */
const REPLY_FD = 3
const sendToParent = (message: FromWorker): void => {
  try {
    writeSync(REPLY_FD, `${JSON.stringify(message)}\n`)
  } catch {
    // The parent has exited.
    process.exit(1)
  }
}
const fail = (thrown: unknown): void => {
  sendToParent({
    kind: "failed",
    reason: thrown instanceof Error ? `${thrown.stack}` : String(thrown)
  })
}

let load: LoadGenerator | undefined
let warm = false
let settings: ClusterSettings | undefined
/** The node's process ID, if it runs outside this process. */
let nodePid: number | undefined
let client: Client | undefined

const start = async ({ id, settings: given, files }: ToWorker & { kind: "begin" }) => {
  for (const [name, text] of files)
    writeFileSync(join(given.directory, name), text, { mode: 0o600 })
  const bench = (await loadBench(given.bench)) as ClusterBench
  if (id > 0) nodePid = (await bench.node(given, id)) ?? undefined
  else await startLoad(bench, given)
  settings = given
  sendToParent({ kind: "ready" })
}

/** Starts the load for one data point. Only the first data point includes a full warm-up. */
const startLoad = async (bench: ClusterBench, given: ClusterSettings): Promise<void> => {
  await load?.stop()
  if (client === undefined || given.sites?.client !== settings?.sites?.client) {
    await client?.close()
    client = await bench.client(given)
  }
  load = new LoadGenerator(given, client.operation)
  if (settings === undefined) warm = await load.warmUp()
  await load.settle()
  // A different load takes different code paths, which V8 needs time to optimize.
  if (settings !== undefined) await sleep(given.warmupSeconds * 100)
}

const measure = async (): Promise<void> => {
  load!.startMeasuring()
  await sleep(settings!.seconds * 1000)
  await load!.waitForSample()
  sendToParent({ kind: "measured", ...(await load!.finishMeasuring()), warm })
}

const reportLeader = async (): Promise<void> =>
  sendToParent({ kind: "leader", id: (await client!.findLeader?.()) ?? 1 })

const inspector = new Session()

const profile = async (file: string | undefined): Promise<void> => {
  if (file === undefined) {
    inspector.connect()
    await inspector.post("Profiler.enable")
    await inspector.post("Profiler.start")
  } else {
    const { profile } = await inspector.post("Profiler.stop")
    await writeFile(file, JSON.stringify(profile))
  }
  sendToParent({ kind: "profiled" })
}

const stop = async (): Promise<void> => {
  // Bound the wait, because calls may never finish if the nodes or the parent have already exited.
  await Promise.race([load?.stop().then(client!.close), sleep(STOP_MS_MAX)])
  process.exit(0)
}

const input = createInterface(process.stdin)
input.on("line", (line) => {
  const message: ToWorker = JSON.parse(line)
  switch (message.kind) {
    case "begin":
      start(message).catch(fail)
      return
    case "usage":
      sendToParent({ kind: "usage", ...(nodePid ? readProcessUsage(nodePid) : readOwnUsage()) })
      return
    case "profile":
      profile(message.file).catch(fail)
      return
    case "leader":
      reportLeader().catch(fail)
      return
    case "measure":
      measure().catch(fail)
  }
})
input.on("close", () => stop().catch(fail))
sendToParent({ kind: "started", pid: process.pid })
process.on("uncaughtException", fail)
process.on("unhandledRejection", fail)
// Ctrl-C signals the whole process group. Ignore it, so that the parent can shut down in order.
process.on("SIGINT", () => {})
