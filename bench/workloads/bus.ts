/** Measures the event bus of examples/bus. */
import { Effect } from "effect"
import { Paxos } from "quorate/consensus"
import { publish } from "../../examples/bus/bus.ts"
import { BusNode } from "../../examples/bus/node.ts"
import { connect, serve, writeGroup } from "../harness/quorate.ts"
import type { ClusterBench } from "../harness/types.ts"

const TOPIC = "news"

export const bus: ClusterBench = {
  kind: "cluster",
  description: "Durable publishing to the event bus in examples/bus",
  transports: ["http2", "tcp", "unary"],
  nodes: 3,
  inflight: 64,
  payloadBytes: 16,
  prepare: (settings) => writeGroup(settings, { faults: "crash", durable: true }),
  node: (settings, id) => serve(settings, id, BusNode),
  client: (settings) => {
    const event = publish(TOPIC, new Uint8Array(settings.payloadBytes))
    return connect(settings, Paxos, (paxos) => Effect.provideService(event, Paxos, paxos))
  }
}
