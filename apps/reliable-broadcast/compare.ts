/** Compares the protocol with two baselines, without faults and with f crashes. */
import { defineExperiment } from "quorate/bench"
import { baselines } from "quorate/bench/baselines"
import experiment from "./bench.ts"

const { pbft, hotstuff } = baselines

export default defineExperiment({
  systems: { ...experiment.systems, pbft, hotstuff },
  nodes: [4],
  fault: ["none", "crash:f"]
})
