/** Leader-based protocols and a DAG with large commands, on nodes that have equal uplinks. */
import { defineExperiment } from "quorate/bench"
import { hotstuff, mysticeti, simplex } from "../workloads/byzantine.ts"
import { makePbft } from "../workloads/pbft.ts"

export default defineExperiment({
  systems: { mysticeti, simplex, hotstuff, pbft: makePbft({ tickMs: 1_000 }) },
  nodes: [4, 8, 16],
  inflight: [96],
  payloadBytes: [4_096],
  sites: { names: ["Region"], roundTripMs: [[2]], nodeMbitPerSec: 100 }
})
