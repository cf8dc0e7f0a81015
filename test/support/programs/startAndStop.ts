/** Starts a node and a client, makes a call and stops both. The process must then exit unaided. */
import { Effect, Layer } from "effect"
import { NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { Bracha, ReliableBroadcast } from "../protocols/services.ts"

const node = Replica.layer(Bracha).pipe(Layer.provide(NodeGroup.layerMember("group.json", 1)))
const client = ReliableBroadcast.layer.pipe(Layer.provide(NodeGroup.layerFile("group.json")))
const call = ReliableBroadcast.use((rb) => rb.broadcast({ text: "a" }))
const { text } = await Effect.runPromise(call.pipe(Effect.provide(Layer.merge(node, client))))
process.stdout.write(`${text}\n`)
