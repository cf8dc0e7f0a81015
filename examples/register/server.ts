/** Runs one replica. Usage: node server.ts ID */
import { Layer } from "effect"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { RegisterNode } from "./node.ts"

const id = Number(process.argv[2])
const Server = Replica.layer(RegisterNode).pipe(
  Layer.provide(NodeGroup.layerMember("group.json", id, { dataDir: `data-${id}` }))
)
Layer.launch(Server).pipe(runMain)
