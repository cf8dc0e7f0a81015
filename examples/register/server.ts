/** Runs one replica. Usage: node server.ts ID */
import { Layer } from "effect"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { Register } from "./gen/register/v1/register_pb.ts"
import { isNewer, RegisterNode } from "./node.ts"

// A standard gRPC or Connect client receives the newest reply of a quorum.
const node = Replica.combine(RegisterNode, Register.method.query, (replies) =>
  replies.map(({ message }) => message).reduce((a, b) => (isNewer(b, a) ? b : a))
)
const id = Number(process.argv[2])
const Server = Replica.layer(node).pipe(
  Layer.provide(NodeGroup.layerMember("group.json", id, { dataDir: `data-${id}` }))
)
Layer.launch(Server).pipe(runMain)
