/** Runs one node. Usage: node server.ts ID [--init], with --init on the first start only */
import { Layer } from "effect"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/server"
import { counter } from "./counter.ts"
import { simplex } from "./simplex.ts"

const [id, init] = process.argv.slice(2)
const files = { key: `node-${id}.pem`, dataDir: `data-${id}`, init: init === "--init" }
const Server = Replica.layer(simplex(counter)).pipe(
  Layer.provide(NodeGroup.layerMember("group.json", Number(id), files))
)
Layer.launch(Server).pipe(runMain)
