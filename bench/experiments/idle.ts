/** The CPU time and memory of an idle cluster. One operation is one second without calls. */

import * as Effect from "effect/Effect"
import { defineExperiment } from "quorate/bench"
import { makeEtcd } from "../peers/peers.ts"
import { paxos } from "../workloads/paxos.ts"

export default defineExperiment({
  systems: { paxos: { ...paxos, call: Effect.sleep("1 second") }, etcd: makeEtcd("idle") },
  inflight: [1],
  // The warm-up must outlast the ten seconds without calls after which the leader goes idle.
  warmupSeconds: 15,
  seconds: 15
})
