/** Six Byzantine consensus protocols on four nodes. */
import { defineExperiment } from "quorate/bench"
import { baselines } from "quorate/bench/baselines"
import { hetpaxos } from "../workloads/hetpaxos.ts"

const { paxos: _paxos, raft: _raft, ...byzantine } = baselines

export default defineExperiment({
  systems: { ...byzantine, hetpaxos },
  inflight: [1, 16, 256],
  // Heterogeneous Paxos has this fixed limit.
  batchMax: 256
})
