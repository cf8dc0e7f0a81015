import { Layer } from "effect"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { BenOrNode } from "./benOr.ts"

const Server = Replica.layer(BenOrNode).pipe(
  Layer.provide(NodeGroup.layerMember("group.json", Number(process.argv[2])))
)
Layer.launch(Server).pipe(runMain)
