/** Broadcasts a string of each given size, and prints how many nodes delivered it intact. */
import { Effect } from "effect"
import { Quorum } from "quorate"
import { NodeGroup, runMain } from "quorate/platform-node"
import { ReliableBroadcast } from "../../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"

const broadcast = Effect.fnUntraced(function* (bytes: string) {
  const text = "".padEnd(Number(bytes), "0123456789")
  const client = yield* ReliableBroadcast
  const replies = yield* client.broadcast({ text }, { policy: Quorum.all(), timeout: 300_000 })
  console.log(replies.filter(({ message }) => message.text === text).length)
})

Effect.forEach(process.argv.slice(2), broadcast).pipe(
  Effect.provide(ReliableBroadcast.layer),
  Effect.provide(NodeGroup.layerFile("group.json")),
  runMain
)
