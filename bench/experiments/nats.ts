/** Durable publishing to the event bus in examples/bus, and to NATS JetStream. */
import { defineExperiment, defineSystem } from "quorate/bench"
import { Paxos } from "quorate/paxos"
import { publish } from "../../examples/bus/bus.ts"
import { BusNode } from "../../examples/bus/node.ts"
import { nats } from "../peers/peers.ts"

const bus = defineSystem({
  service: Paxos,
  protocol: BusNode,
  group: { security: "plaintext" },
  call: ({ payloadBytes }) => publish("news", new Uint8Array(payloadBytes))
})

export default defineExperiment({
  systems: { bus, nats },
  inflight: [1, 64],
  clients: [1, 64],
  repetitions: 6
})
