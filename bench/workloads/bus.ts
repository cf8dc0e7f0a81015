/** Measures the event bus of examples/bus. */
import { Deferred, Effect, Stream } from "effect"
import { Paxos } from "quorate/consensus"
import { publish, subscribe } from "../../examples/bus/bus.ts"
import { BusNode } from "../../examples/bus/node.ts"
import { connect, serve, writeGroup } from "../harness/quorate.ts"
import type { Client, ClusterBench, ClusterSettings } from "../harness/types.ts"

const TOPIC = "news"

const makeBusBench = (
  description: string,
  client: (settings: ClusterSettings) => Promise<Client>
): ClusterBench => ({
  kind: "cluster",
  description,
  transports: ["http2", "tcp", "unary"],
  nodes: 3,
  inflight: 64,
  payloadBytes: 16,
  prepare: (settings) => writeGroup(settings, { faults: "crash", durable: true }),
  node: (settings, id) => serve(settings, id, BusNode),
  client
})

export const bus = makeBusBench(
  "Durable publishing to the event bus in examples/bus",
  (settings) => {
    const event = publish(TOPIC, new Uint8Array(settings.payloadBytes))
    return connect(settings, Paxos, (paxos) => Effect.provideService(event, Paxos, paxos))
  }
)

export const busDelivery = makeBusBench(
  "The event bus in examples/bus, from publishing to delivery",
  (settings) => {
    const waiting = new Map<number, Deferred.Deferred<void>>()
    let last = 0
    const delivered = Effect.gen(function* () {
      const number = ++last
      const payload = Buffer.alloc(Math.max(settings.payloadBytes, 8))
      payload.writeUInt32BE(number)
      const arrived = yield* Deferred.make<void>()
      waiting.set(number, arrived)
      yield* publish(TOPIC, payload)
      yield* Deferred.await(arrived)
    })
    const subscriber = Stream.runForEach(subscribe(TOPIC), ({ payload }) => {
      const number = Buffer.from(payload).readUInt32BE()
      const arrived = waiting.get(number)!
      waiting.delete(number)
      return Deferred.succeed(arrived, undefined)
    })
    return connect(settings, Paxos, (paxos) => Effect.provideService(delivered, Paxos, paxos), {
      first: Effect.forkDetach(subscriber)
    })
  }
)
