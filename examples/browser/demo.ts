/** Serves the page on `PORT` (default: 8100), and runs three nodes on the next six ports. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { Console, Effect, Layer } from "effect"
import type { GroupConfig } from "quorate"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { listen, makeApp } from "./app.ts"
import { Book, GuestbookNode } from "./node.ts"
import { serveSite } from "./site.ts"

const port = Number(process.env["PORT"] ?? 8100)
const IDS = [1, 2, 3]

const keys = mkdtempSync(join(tmpdir(), "guestbook-"))
process.once("exit", () => rmSync(keys, { recursive: true }))
const getKeyFile = (id: number): string => join(keys, `node-${id}.pem`)

const group: GroupConfig = {
  group: "guestbook",
  faults: "crash",
  durable: false,
  security: "encrypted",
  // The group lists no clients, so every call must pass through a node's Fastify application.
  clients: [],
  allowAnonymous: "mounted",
  nodes: IDS.map((id) => {
    const { privateKey, publicKey } = NodeGroup.generateKey()
    writeFileSync(getKeyFile(id), privateKey, { mode: 0o600 })
    return { id, address: `127.0.0.1:${port + IDS.length + id}`, key: publicKey }
  })
}

/** Runs a node and its application. In production, each node has its own machine. */
const serveNode = Effect.fnUntraced(function* (id: number, origin: string) {
  const { app, guestbook } = makeApp(origin)
  const member = NodeGroup.layerMember(group, id, { key: getKeyFile(id) })
  // Without `fresh`, the nodes in this process could share one book.
  const book = Layer.fresh(Book.layer)
  yield* Layer.build(Layer.provide(Replica.layer(GuestbookNode), [guestbook.layer, member, book]))
  // Fastify starts after the node and stops before it, so that requests in flight can finish.
  yield* listen(app, port + id)
})

Effect.gen(function* () {
  const urls = IDS.map((id) => `http://127.0.0.1:${port + id}`)
  const origin = yield* serveSite(port, urls)
  yield* Effect.forEach(IDS, (id) => serveNode(id, origin), { concurrency: "unbounded" })
  yield* Console.log(`Open ${origin}`)
  yield* Effect.never
}).pipe(Effect.scoped, runMain)
