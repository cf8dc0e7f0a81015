/** `quorate-kv demo`: three nodes on this machine, and a shell. */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import * as Command from "effect/cli/Command"
import * as Effect from "effect/Effect"
import { withHelp } from "../../../lib/help.ts"
import { exitOnBrokenPipe, layerClient } from "./connect.ts"
import { type LocalCluster, startNodes } from "./nodes.ts"
import { stdioShell } from "./shell.ts"

const NODES = 3

const tempDir = Effect.acquireRelease(
  Effect.sync(() => mkdtempSync(join(tmpdir(), "quorate-paxos-"))),
  (folder) => Effect.sync(() => rmSync(folder, { recursive: true, force: true }))
)

export const DEMO = Command.make("demo", {}, () =>
  Effect.gen(function* () {
    const startMs = performance.now()
    const folder = yield* tempDir
    const nodes = yield* startNodes(folder, NODES, (what) => console.error(what))
    console.error(describeCluster(nodes, performance.now() - startMs))
    yield* exitOnBrokenPipe
    yield* stdioShell.pipe(Effect.provide(layerClient(nodes.groupFile)))
  }).pipe(Effect.scoped)
).pipe(
  withHelp({
    summary: "Start three local nodes and open a shell.",
    examples: ["quorate-kv demo"]
  })
)

/** Names the process of each node, so that a reader can kill one. */
const describeCluster = ({ groupFile, processes }: LocalCluster, ms: number): string => {
  const who = processes.map(({ pid }, i) => `node ${i + 1} is process ${pid}`).join(", ")
  return `${processes.length} nodes ready after ${Math.round(ms)} ms: ${who}; group ${groupFile}`
}
