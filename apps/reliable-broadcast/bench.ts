/** An experiment for `quorate bench`: a latency-throughput curve for each of three group sizes. */
import { defineExperiment, defineSystem } from "quorate/bench"
import { Bracha } from "./bracha.ts"
import { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"

const bracha = defineSystem({
  service: ReliableBroadcast,
  protocol: Bracha,
  group: { faults: "byzantine" },
  call: ({ payloadBytes, deadlineMs }) => {
    const text = "a".repeat(payloadBytes)
    return ReliableBroadcast.use((client) => client.broadcast({ text }, { timeout: deadlineMs }))
  }
})

export default defineExperiment({
  systems: { bracha },
  nodes: [4, 7, 10],
  inflight: [1, 16, 256]
})
