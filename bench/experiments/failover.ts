/** The recovery time and the longest latency when the leader fails under full load. */
import { defineExperiment } from "quorate/bench"
import { baselines } from "quorate/bench/baselines"
import { paxos } from "../workloads/paxos.ts"

export default defineExperiment({
  systems: { paxos, pbft: baselines.pbft },
  inflight: [1_024],
  deadlineMs: 30_000,
  timeoutMs: 500,
  fault: ["crash:leader", "pause:leader"]
})
