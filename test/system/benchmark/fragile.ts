/** An experiment whose protocol waits for every node, so that one crash stops it. */
import { defineExperiment, defineSystem } from "quorate/bench"
import { ReliableBroadcast } from "quorate/blocks"

const protocol = ReliableBroadcast.protocol({
  broadcast: ({ message, forward }) => forward.echo(message),
  echo: { agreed: { all: ({ reply }) => reply({}) } },
  ready: () => []
})
const call = ReliableBroadcast.use((client) => client.broadcast({}, { timeout: "2 seconds" }))
const system = defineSystem({ service: ReliableBroadcast, protocol, call })

export default defineExperiment({ systems: { system }, inflight: [1], fault: ["crash:f"] })
