/** `quorate-kv demo`, which starts three local nodes and opens a shell. */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import * as Command from "effect/cli/Command"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Telemetry } from "quorate"
import { exitOnBrokenPipe } from "../../../../cli/shared/connect.ts"
import { withHelp } from "../../../../cli/shared/help.ts"
import { formatCount } from "../../../../src/base/formatCount.ts"
import { layer as layerClient } from "../layer.ts"
import { type LocalCluster, startNodes } from "./nodes.ts"
import { runStoreShell } from "./shell.ts"
import { Tracer } from "./trace.ts"

const NODES = 3

const tempDir = Effect.acquireRelease(
  Effect.sync(() => mkdtempSync(join(tmpdir(), "quorate-paxos-"))),
  (folder) => Effect.sync(() => rmSync(folder, { recursive: true, force: true }))
)

export const DEMO = Command.make("demo", {}, () =>
  Effect.gen(function* () {
    const startMs = performance.now()
    const folder = yield* tempDir
    const nodes = yield* startNodes(folder, NODES, (line) => console.error(line))
    console.error(describeCluster(nodes, performance.now() - startMs))
    yield* exitOnBrokenPipe
    const tracer = new Tracer()
    for (const child of nodes.processes)
      child.on("message", (event: Telemetry.LoggedEvent) => tracer.eventLog.push(event))
    const client = layerClient(nodes.groupFile).pipe(
      Layer.provide(Telemetry.layerEventLog(tracer.eventLog))
    )
    yield* runStoreShell({ tracer, suggestions: suggestCommands(nodes) }).pipe(
      Effect.provide(client)
    )
  }).pipe(Effect.scoped)
).pipe(
  withHelp({
    summary: "Start three local nodes and open a shell.",
    details: `The shell accepts get, put, del, cas, txn, range and status. Its trace command prints
the messages that the last command caused. The nodes' data is deleted when the shell exits.`,
    examples: ["quorate-kv demo", "printf 'put greeting hello\\ntrace\\n' | quorate-kv demo"]
  })
)

/** Lists each node's process ID, so that the user can kill a node. */
const describeCluster = ({ groupFile, processes }: LocalCluster, ms: number): string => {
  const ids = processes.map(({ pid }, i) => `node ${i + 1} (pid ${pid})`).join(", ")
  const started = `Started ${formatCount(processes.length, "node")} in ${Math.round(ms)} ms: ${ids}`
  return `${started}\nGroup file: ${groupFile}`
}

const suggestCommands = ({ processes: [first, second] }: LocalCluster): string => `
Try these commands:
  put greeting hello   Write a key through Multi-Paxos.
  trace                Show the protocol messages of the last command.
  get greeting         Read the key from a quorum.
  status               Show the leader and each node's progress.

To crash a node, run "kill -9 ${first!.pid}" in another terminal. The store remains available.
If you also run "kill -9 ${second!.pid}", the store loses its quorum.
`
