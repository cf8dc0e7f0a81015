/** Quorum calls in Quorate and in Gorums. */
import { defineExperiment } from "quorate/bench"
import { gorums } from "../peers/peers.ts"
import { quorumCall } from "../workloads/quorumCall.ts"

export default defineExperiment({
  systems: { quorate: quorumCall, gorums },
  inflight: [1, 64],
  clients: [1, 64],
  repetitions: 6
})
