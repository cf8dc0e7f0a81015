/** Durable puts to PBFT and to CometBFT, on four nodes. */
import { defineExperiment } from "quorate/bench"
import { cometbft } from "../peers/peers.ts"
import { makePbft } from "../workloads/pbft.ts"

export default defineExperiment({
  systems: { pbft: makePbft(), cometbft },
  nodes: [4],
  inflight: [1, 200],
  repetitions: 6
})
