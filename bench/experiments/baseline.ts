/** Puts to the key-value store, and to a hand-written Paxos on bare sockets. */
import { defineExperiment } from "quorate/bench"
import { baselinePaxos } from "../peers/bareSockets.ts"
import { paxos } from "../workloads/paxos.ts"

export default defineExperiment({
  systems: { paxos, baseline: baselinePaxos },
  inflight: [1],
  repetitions: 6
})
