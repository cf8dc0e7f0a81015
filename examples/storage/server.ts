/** Runs one node. Usage: node server.ts ID */
import { Layer } from "effect"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { Storage } from "./gen/storage/v1/storage_pb.ts"
import { newest, StorageNode } from "./node.ts"

// A standard gRPC or Connect client receives the newest reply of a quorum.
const node = Replica.combine(StorageNode, Storage.method.read, (replies) =>
  newest(replies.map(({ message }) => message))
)
const id = Number(process.argv[2])
const Server = Replica.layer(node).pipe(
  Layer.provide(NodeGroup.layerMember("group.json", id, { dataDir: `data-${id}` }))
)
Layer.launch(Server).pipe(runMain)
