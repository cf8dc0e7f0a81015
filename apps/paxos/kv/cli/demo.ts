/** `quorate-kv demo`: three nodes on this machine, and a shell. */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import * as Command from "effect/cli/Command"
import * as Effect from "effect/Effect"
import { clientOf, endWithReader } from "./connect.ts"
import { type Nodes, startNodes } from "./nodes.ts"
import { standardShell } from "./shell.ts"

const NODES = 3

const temporaryFolder = Effect.acquireRelease(
  Effect.sync(() => mkdtempSync(join(tmpdir(), "quorate-paxos-"))),
  (folder) => Effect.sync(() => rmSync(folder, { recursive: true, force: true }))
)

export const DEMO = Command.make("demo", {}, () =>
  Effect.gen(function* () {
    const startMs = performance.now()
    const folder = yield* temporaryFolder
    const nodes = yield* startNodes(folder, NODES, (what) => console.error(what))
    console.error(describe(nodes, performance.now() - startMs))
    yield* endWithReader
    yield* standardShell.pipe(Effect.provide(clientOf(nodes.groupFile)))
  }).pipe(Effect.scoped)
).pipe(Command.withDescription("Starts three nodes on this machine, and a shell."))

/** Names the process of each node, so that a reader can kill one. */
const describe = ({ groupFile, processes }: Nodes, ms: number): string => {
  const who = processes.map(({ pid }, i) => `node ${i + 1} is process ${pid}`).join(", ")
  return `${processes.length} nodes ready after ${Math.round(ms)} ms: ${who}; group ${groupFile}`
}
