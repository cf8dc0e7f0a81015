/** Reliable broadcasts in a Byzantine group. */
import { defineSystem } from "quorate/bench"
import { Bracha, ReliableBroadcast } from "quorate/blocks"

export const bracha = defineSystem({
  service: ReliableBroadcast,
  protocol: Bracha,
  group: { faults: "byzantine" },
  call: ({ payloadBytes }) => {
    const text = "a".repeat(payloadBytes)
    return ReliableBroadcast.use((client) => client.broadcast({ text }))
  }
})
