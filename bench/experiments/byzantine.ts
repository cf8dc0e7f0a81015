/** Six Byzantine consensus protocols on four nodes. */
import { defineExperiment } from "quorate/bench"
import { hetpaxos, honeyBadger, hotstuff, mysticeti, simplex } from "../workloads/byzantine.ts"
import { makePbft } from "../workloads/pbft.ts"

export default defineExperiment({
  systems: { pbft: makePbft(), hotstuff, simplex, mysticeti, honeyBadger, hetpaxos },
  inflight: [1, 16, 256]
})
