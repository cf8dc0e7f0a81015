/** Runs one node. Usage: node server.ts ID */
import { Layer } from "effect"
import { Bls } from "quorate/bls"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { CounterNode } from "./counter.ts"

const id = Number(process.argv[2])
const Member = NodeGroup.layerMember("group.json", id, { dataDir: `data-${id}` })
Replica.layer(CounterNode).pipe(Layer.provide([Bls.layer, Member]), Layer.launch, runMain)
