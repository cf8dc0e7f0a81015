/** Runs one replica. Usage: node server.ts ID [--init] */
import { Layer } from "effect"
import { pbft } from "quorate/consensus"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/server"
import { names } from "./names.ts"

const [id, init] = process.argv.slice(2)
const options = { key: `keys/node-${id}.pem`, dataDir: `data-${id}`, init: init === "--init" }

Replica.layer(pbft(names)).pipe(
  Layer.provide(NodeGroup.layerMember("keys/group.json", Number(id), options)),
  Layer.launch,
  runMain
)
