/** Durable puts to PBFT and to CometBFT, on four nodes. */
import { defineExperiment } from "quorate/bench"
import { cometbft } from "../peers/peers.ts"
import { pbftStore } from "../workloads/consensus.ts"

export default defineExperiment({
  systems: { pbft: pbftStore, cometbft },
  nodes: [4],
  inflight: [1, 200],
  clients: [1, 200],
  repetitions: 6
})
