/** Durable puts to the key-value store and to etcd. */
import { defineExperiment } from "quorate/bench"
import { makeEtcd } from "../peers/peers.ts"
import { paxos } from "../workloads/paxos.ts"

export default defineExperiment({
  systems: { paxos, etcd: makeEtcd() },
  inflight: [1, 64],
  clients: [1, 64],
  repetitions: 6
})
