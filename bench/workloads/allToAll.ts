/** Benchmarks reliable broadcast, in which nodes run two all-to-all phases before they reply. */
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { makeBench } from "../harness/program.ts"
import type { ClusterBench } from "../harness/types.ts"

export const allToAll: ClusterBench = {
  ...makeBench("Two-phase reliable broadcast in a non-durable Byzantine group", {
    service: ReliableBroadcast,
    protocol: Bracha,
    faults: "byzantine",
    durable: false,
    call: ({ payloadBytes }) => {
      const text = "a".repeat(payloadBytes)
      return ReliableBroadcast.use((rb) => rb.broadcast({ text }))
    }
  }),
  transports: ["http2", "tcp", "unary"],
  security: ["plaintext", "encrypted"],
  nodes: 4
}
