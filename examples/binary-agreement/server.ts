/** Runs one node. Usage: node server.ts ID [--init], with --init on the first start only */
import { Layer } from "effect"
import { Bls } from "quorate/bls"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/server"
import { AgreementNode } from "./agreement.ts"

const [id, init] = process.argv.slice(2)
const files = { key: `node-${id}.pem`, dataDir: `data-${id}`, init: init === "--init" }
const Server = Replica.layer(AgreementNode).pipe(
  Layer.provide(Bls.layer),
  Layer.provide(NodeGroup.layerMember("group.json", Number(id), files))
)
Layer.launch(Server).pipe(runMain)
