/** Runs one node and its Fastify server. Usage: node server.ts ID PORT */
import { Effect, Layer } from "effect"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { makeApp } from "./app.ts"
import { GuestbookNode } from "./node.ts"

const [id, port] = [Number(process.argv[2]), Number(process.argv[3])]
const { app, guestbook } = makeApp("http://localhost:5173")

const Node = Replica.layer(GuestbookNode).pipe(
  Layer.provide(guestbook.layer),
  Layer.provide(NodeGroup.layerMember("cluster/group.json", id, { key: `cluster/node-${id}.pem` }))
)
const Http = Layer.effectDiscard(
  Effect.acquireRelease(
    Effect.promise(() => app.listen({ host: "127.0.0.1", port })),
    () => Effect.promise(() => app.close())
  ).pipe(Effect.tap((url) => Effect.log(`serving ${url}`)))
)
// Fastify starts after the node and stops before it, so that requests in flight can finish.
Http.pipe(Layer.provide(Node), Layer.launch, runMain)
