/** Leader-based protocols and a DAG with large commands, on nodes that have equal uplinks. */
import { defineExperiment } from "quorate/bench"
import { baselines } from "quorate/bench/baselines"

const { mysticeti, simplex, hotstuff, pbft } = baselines

export default defineExperiment({
  systems: { mysticeti, simplex, hotstuff, pbft },
  nodes: [4, 8, 16],
  inflight: [96],
  payloadBytes: [4_096],
  batchMax: 96,
  deadlineMs: 30_000,
  timeoutMs: 2_000,
  sites: { names: ["Region"], roundTripMs: [[2]], nodeMbitPerSec: 100 }
})
