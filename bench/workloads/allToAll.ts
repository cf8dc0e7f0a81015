/** Benchmarks reliable broadcast, in which nodes run two all-to-all phases before they reply. */
import type { FaultModel } from "quorate"
import { Bracha } from "../../examples/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../examples/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { makeBench } from "../harness/program.ts"
import type { ClusterBench } from "../harness/types.ts"

const makeBroadcastBench = (faults: FaultModel, about: string): ClusterBench => ({
  ...makeBench(about, {
    service: ReliableBroadcast,
    protocol: Bracha,
    faults,
    durable: false,
    call: ({ payloadBytes }) => {
      const text = "a".repeat(payloadBytes)
      return ReliableBroadcast.use((rb) => rb.broadcast({ text }))
    }
  }),
  transports: ["http2", "tcp", "unary", "unary-only"],
  security: ["plaintext", "encrypted"],
  nodes: 4
})

export const allToAll = makeBroadcastBench(
  "byzantine",
  "Two-phase reliable broadcast in a non-durable Byzantine group"
)

/** This variant exists to measure `--fan-out`, because only crash-tolerant groups relay votes. */
export const crashBroadcast = makeBroadcastBench(
  "crash",
  "Two-phase reliable broadcast in a non-durable crash-tolerant group"
)
