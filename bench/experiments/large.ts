/** Continues scaling.ts with a shorter measurement, because large groups are slow to simulate. */
import { defineExperiment } from "quorate/bench"
import scaling from "./scaling.ts"

// PBFT supports at most 31 nodes.
const { pbft: _, ...systems } = scaling.systems

export default defineExperiment({
  ...scaling,
  systems,
  nodes: [64, 100],
  warmupSeconds: 0.6,
  seconds: 1.2
})
