/** Bracha's broadcast with Quorate, and the same exchange with plain Connect calls. */
import { defineExperiment } from "quorate/bench"
import { plainConnect } from "../peers/plainConnect.ts"
import { bracha } from "../workloads/bracha.ts"

export default defineExperiment({
  systems: { quorate: bracha, connect: plainConnect },
  nodes: [4, 7, 16],
  // On two cores and 16 nodes, 64 concurrent plain broadcasts take longer than the measurement.
  inflight: [1, 16],
  clients: [1, 16]
})
