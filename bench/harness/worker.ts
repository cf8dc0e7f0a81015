/**
 * A process of a run: a node, or the client with its load. cluster.ts starts it, perhaps over ssh.
 * The process reads a message from each line of its input, and ends with that input.
 */
import { writeFileSync, writeSync } from "node:fs"
import { writeFile } from "node:fs/promises"
import { Session } from "node:inspector/promises"
import { join } from "node:path"
import { createInterface } from "node:readline"
import { setTimeout as sleep } from "node:timers/promises"
import { LoadGenerator, type LoadMeasurement } from "#internal/platform-node"
import { loadBench } from "./registry.ts"
import type { Client, ClusterBench, ClusterSettings, Measurement } from "./types.ts"
import { type ResourceUsage, readOwnUsage, readProcessUsage } from "./usage.ts"

export type ToWorker =
  /** Starts the node `id`. With 0 it starts the client, or gives it its next point. */
  | {
      readonly kind: "begin"
      readonly id: number
      readonly settings: ClusterSettings
      readonly files: ReadonlyArray<readonly [name: string, text: string]>
    }
  | { readonly kind: "usage" }
  /** Starts a CPU profile, or writes it to `file`. */
  | { readonly kind: "profile"; readonly file: string | undefined }
  /** Makes the client measure. */
  | { readonly kind: "measure" }

export type FromWorker =
  | { readonly kind: "started"; readonly pid: number }
  /** The node takes calls, or the client's warm-up is over. */
  | { readonly kind: "ready" }
  | ({ readonly kind: "usage" } & ResourceUsage)
  | { readonly kind: "profiled" }
  | ({ readonly kind: "measured" } & LoadMeasurement & Pick<Measurement, "warm">)
  | { readonly kind: "failed"; readonly reason: string }

const STOP_MS_MAX = 1_000
/** The file to which it writes its answers. */
const REPLY_FD = 3
const sendToParent = (message: FromWorker): void => {
  try {
    writeSync(REPLY_FD, `${JSON.stringify(message)}\n`)
  } catch {
    // Nobody listens any more.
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
/** The node, if it runs in a process of its own. */
let nodePid: number | undefined
let client: Client | undefined

const start = async ({ id, settings: given, files }: ToWorker & { kind: "begin" }) => {
  for (const [name, text] of files) writeFileSync(join(given.folder, name), text, { mode: 0o600 })
  const bench = (await loadBench(given.bench)) as ClusterBench
  if (id > 0) nodePid = (await bench.node(given, id)) ?? undefined
  else await startLoad(bench, given)
  settings = given
  sendToParent({ kind: "ready" })
}

/** The first point warms the processes up for all. */
const startLoad = async (bench: ClusterBench, given: ClusterSettings): Promise<void> => {
  await load?.stop()
  if (client === undefined || given.sites?.client !== settings?.sites?.client) {
    await client?.close()
    client = await bench.client(given)
  }
  load = new LoadGenerator(given, client.operation)
  if (settings === undefined) warm = await load.warmUp()
  await load.settle()
}

const measure = async (): Promise<void> => {
  load!.startMeasuring()
  await sleep(settings!.seconds * 1000)
  await load!.waitForSample()
  sendToParent({ kind: "measured", ...(await load!.finishMeasuring()), warm })
}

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
  // Without nodes, or without the process that stops them, calls may never end.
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
    case "measure":
      measure().catch(fail)
  }
})
input.on("close", () => stop().catch(fail))
sendToParent({ kind: "started", pid: process.pid })
process.on("uncaughtException", fail)
process.on("unhandledRejection", fail)
// Ctrl-C reaches all processes of the terminal. The parent ends this one.
process.on("SIGINT", () => {})
