/** Runs one replica. Usage: node server.ts ID */
import { Layer } from "effect"
import { pbft } from "quorate/pbft"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { names } from "./names.ts"

const id = Number(process.argv[2])

Replica.layer(pbft(names)).pipe(
  Layer.provide(NodeGroup.layerMember("keys/group.json", id, { dataDir: `keys/data-${id}` })),
  Layer.launch,
  runMain
)
