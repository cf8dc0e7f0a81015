/** Runs one node. Usage: node server.ts ID */
import { Layer } from "effect"
import { BinaryAgreementNode } from "quorate/blocks"
import { Bls } from "quorate/bls"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"

const id = Number(process.argv[2])
const Server = Replica.layer(BinaryAgreementNode).pipe(
  Layer.provide(Bls.layer),
  Layer.provide(NodeGroup.layerMember("group.json", id, { dataDir: `data-${id}` }))
)
Layer.launch(Server).pipe(runMain)
