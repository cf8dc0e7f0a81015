/** The recovery time and the longest latency when the leader fails under full load. */
import { defineExperiment } from "quorate/bench"
import { paxos } from "../workloads/paxos.ts"
import { makePbft } from "../workloads/pbft.ts"

export default defineExperiment({
  systems: { paxos, pbft: makePbft() },
  inflight: [1_024],
  fault: ["crash:leader", "pause:leader"]
})
