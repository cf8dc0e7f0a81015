/** Runs one node. Usage: node server.ts ID */
import { Layer } from "effect"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { TendermintNode } from "./tendermint.ts"

const id = Number(process.argv[2])
const Server = Replica.layer(TendermintNode).pipe(
  Layer.provide(NodeGroup.layerMember("group.json", id, { dataDir: `data-${id}` }))
)
Layer.launch(Server).pipe(runMain)
