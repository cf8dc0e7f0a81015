/** Signed, durable puts to PBFT on four nodes. */
import { defineExperiment } from "quorate/bench"
import { makePbft } from "../workloads/pbft.ts"

export default defineExperiment({
  systems: { pbft: makePbft() },
  inflight: [1, 200],
  repetitions: 6
})
