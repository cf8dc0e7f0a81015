/** Runs one node of a cluster, and serves the seats. Usage: node server.ts [--pbft] */
import { Effect, Layer } from "effect"
import { StateMachine } from "quorate"
import { Paxos, paxos } from "quorate/paxos"
import { Pbft, pbft } from "quorate/pbft"
import { Cluster, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { Seats } from "./gen/seats/v1/seats_pb.ts"
import { serve } from "./http.ts"
import { seats } from "./seats.ts"

const layerRoutes = <Self>(consensus: StateMachine.Consensus<Self>) =>
  Layer.effectDiscard(Effect.flatMap(StateMachine.routes(Seats, consensus), serve))

const withPaxos = {
  faults: "crash",
  replica: Replica.layer(paxos(seats)),
  gateway: Layer.provide(layerRoutes(Paxos), Paxos.layer)
} as const
const withPbft = {
  faults: "byzantine",
  replica: Replica.layer(pbft(seats)),
  gateway: Layer.provide(layerRoutes(Pbft), Pbft.layer)
} as const

const { faults, replica, gateway } = process.argv.includes("--pbft") ? withPbft : withPaxos
const cluster = { name: "seats", faults, durable: true }

// The gateway starts after the replica and stops before it, so that requests in flight can finish.
gateway.pipe(
  Layer.provide(Cluster.layerClient(cluster)),
  Layer.provide(Cluster.layer(replica, cluster)),
  Layer.launch,
  runMain
)
