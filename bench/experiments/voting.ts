/** All-to-all and leader-based voting in Multi-Paxos, for clients in five regions. */
import { defineExperiment } from "quorate/bench"
import { paxos } from "../workloads/paxos.ts"
import { LeaderBasedStore } from "../workloads/variants.ts"
import world from "../world.json" with { type: "json" }

export default defineExperiment({
  systems: { "all-to-all": paxos, "leader-based": { ...paxos, protocol: LeaderBasedStore } },
  nodes: [5],
  inflight: [1],
  sites: world,
  site: world.names,
  warmupSeconds: 2
})
