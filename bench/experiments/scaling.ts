/** Four Byzantine protocols on five sites. Real processes can run the first three sizes. */
import { defineExperiment } from "quorate/bench"
import { honeyBadger, hotstuff, mysticeti } from "../workloads/byzantine.ts"
import { makePbft } from "../workloads/pbft.ts"
import world from "../world.json" with { type: "json" }

export default defineExperiment({
  systems: { pbft: makePbft(), hotstuff, mysticeti, honeyBadger },
  nodes: [4, 7, 10, 16, 31],
  inflight: [4],
  sites: world,
  warmupSeconds: 2,
  seconds: 10
})
