/** Runs one company's server. Usage: node server.ts ID PORT SCREENING_URL */
import { once } from "node:events"
import { createServer } from "node:http"
import { connectNodeAdapter } from "@connectrpc/connect-node"
import { Effect, Layer } from "effect"
import { ConnectRoutes, NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { Approval } from "./approval.ts"
import { CompanyService } from "./gen/company/v1/company_pb.ts"
import { layerLedger, layerSanctions } from "./layers.ts"

const [id, port, screeningUrl = ""] = process.argv.slice(2)

const approval = ConnectRoutes.make(Approval)
const server = createServer(
  connectNodeAdapter({
    readMaxBytes: 65_536,
    routes: (router) => {
      router.service(CompanyService, { getName: () => ({ name: `Company ${id}` }) })
      approval.register(router)
    }
  })
)

const Node = Layer.provide(Replica.layer(Approval), [
  approval.layer,
  layerSanctions(screeningUrl),
  layerLedger(`cluster/ledger-${id}.db`),
  NodeGroup.layerMember("cluster/group.json", Number(id), {
    dataDir: `cluster/data-${id}`,
    watch: true
  })
])
const listen = Effect.acquireRelease(
  Effect.promise(() => once(server.listen(Number(port), "127.0.0.1"), "listening")),
  () =>
    Effect.promise(() => {
      // A client that keeps reusing its connection would otherwise keep the server open.
      AbortSignal.timeout(2_000).onabort = () => server.closeAllConnections()
      return once(server.close(), "close")
    })
).pipe(Effect.andThen(Effect.log(`serving company ${id}`)))
// The server starts after the node and stops before it, so that requests in flight can finish.
Layer.effectDiscard(listen).pipe(Layer.provide(Node), Layer.launch, runMain)
