import { Effect } from "effect"
import { NodeGroup, runMain } from "quorate/platform-node"
import { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"

ReliableBroadcast.use((rb) => rb.broadcast({ text: "hello" })).pipe(
  Effect.tap(({ text }) => Effect.log(text)),
  Effect.provide(ReliableBroadcast.layer),
  Effect.provide(NodeGroup.layerFile("group.json")),
  runMain
)
