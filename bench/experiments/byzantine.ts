/** Six Byzantine consensus protocols on four nodes. */
import { defineExperiment } from "quorate/bench"
import { baselines } from "quorate/bench/baselines"
import { hetpaxos } from "../workloads/hetpaxos.ts"

export default defineExperiment({
  systems: { ...baselines, hetpaxos },
  inflight: [1, 16, 256]
})
