/** Serves an endless stream through mounted routes, as set up in docs/guides/connect.md. */
import { once } from "node:events"
import { createServer } from "node:http"
import { connectNodeAdapter } from "@connectrpc/connect-node"
import { Effect, Layer, Stream } from "effect"
import { ConnectRoutes, NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { Feed } from "../golden/ts/feed/v1/feed_quorate.ts"

const [groupFile, key, port] = process.argv.slice(2)
const endless = () => Stream.concat(Stream.make({}), Stream.never)
const FeedNode = Feed.protocol({ watch: endless, follow: endless, total: ({ wait }) => wait })
const routes = ConnectRoutes.make(FeedNode)
const server = createServer(
  { keepAliveTimeout: 1 },
  connectNodeAdapter({ routes: routes.register })
)
const member = NodeGroup.layerMember(groupFile!, 1, { key })
const listen = Effect.acquireRelease(
  Effect.promise(() => once(server.listen(Number(port), "127.0.0.1"), "listening")),
  () => Effect.promise(() => once(server.close(), "close"))
)
const node = Layer.provide(Replica.layer(FeedNode), [routes.layer, member])
runMain(Layer.launch(Layer.provide(Layer.effectDiscard(listen), node)))
