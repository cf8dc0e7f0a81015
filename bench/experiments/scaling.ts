/** Four Byzantine protocols on five sites. Real processes can run the first three sizes. */
import { defineExperiment } from "quorate/bench"
import { baselines } from "quorate/bench/baselines"
import world from "../world.json" with { type: "json" }

const { pbft, hotstuff, mysticeti, honeyBadger } = baselines

export default defineExperiment({
  systems: { pbft, hotstuff, mysticeti, honeyBadger },
  nodes: [4, 7, 10, 16, 31],
  inflight: [4],
  batchMax: 16,
  sites: world,
  warmupSeconds: 2,
  seconds: 10
})
