/** One durable Paxos phase, as an all-to-all phase and as a Gorums quorum call. */
import { defineExperiment, defineSystem } from "quorate/bench"
import { SimpleCounter } from "../../examples/counter/gen/counter/v1/simple_quorate.ts"
import { SimpleNode } from "../../examples/counter/simple.ts"
import { gorumsPaxos } from "../peers/peers.ts"

const quorate = defineSystem({
  service: SimpleCounter,
  protocol: SimpleNode,
  group: { security: "plaintext" },
  call: SimpleCounter.use((counter) => counter.add({ amount: 1 }))
})

export default defineExperiment({
  systems: { quorate, gorums: gorumsPaxos },
  inflight: [1, 64],
  clients: [1, 64],
  payloadBytes: [0],
  repetitions: 6
})
