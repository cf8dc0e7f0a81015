/** Compares the protocol with three baselines on a slow network, up to and beyond saturation. */
import { defineExperiment } from "quorate/bench"
import { baselines } from "quorate/bench/baselines"
import experiment from "./bench.ts"

const { pbft, hotstuff, paxos } = baselines

export default defineExperiment({
  systems: { ...experiment.systems, pbft, hotstuff, paxos },
  nodes: [4],
  ratePerSec: [25, 75, 125, 175, 225, 300],
  payloadBytes: [2_048],
  batchMax: 128,
  sites: { names: ["Region"], roundTripMs: [[20]], nodeMbitPerSec: 10 }
})
