/** Bracha's broadcast with Quorate, and the same exchange with plain Connect calls. */
import { defineExperiment } from "quorate/bench"
import { plainConnect } from "../peers/plainConnect.ts"
import { bracha } from "../workloads/bracha.ts"

export default defineExperiment({
  systems: { quorate: bracha, connect: plainConnect },
  nodes: [4, 7, 16],
  inflight: [1, 64],
  clients: [1, 64],
  repetitions: 6
})
