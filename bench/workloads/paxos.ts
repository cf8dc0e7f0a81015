/**
 * Benchmarks the replicated key-value store. Each put is ordered, persisted by a majority and
 * applied.
 */
import { Effect } from "effect"
import { put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { Paxos } from "../../apps/paxos/protocol.ts"
import { makeBench } from "../harness/program.ts"
import type { ClusterBench } from "../harness/types.ts"
import { LeaderBasedStore } from "./variants.ts"

const KEYS = 1000

/**
 * Makes node 1 the leader. The CLI module is imported lazily, so that only the client loads it and
 * it does not add to the measured memory of the nodes.
 */
const electFirstNode = Effect.flatMap(
  Effect.promise(() => import("../../apps/paxos/kv/cli/transferLeadership.ts")),
  ({ transferLeadershipTo, TRANSFER_TIMEOUT_MS }) => transferLeadershipTo(1, TRANSFER_TIMEOUT_MS)
)

const makePaxosBench = (protocol: typeof ReplicatedStore, about: string): ClusterBench => ({
  ...makeBench(about, {
    service: Paxos,
    protocol,
    faults: "crash",
    leader: Paxos.use((paxos) => Effect.map(paxos.status({}), ([reply]) => reply!.message.leader)),
    call: ({ payloadBytes, hedgeMs }) => {
      const value = "a".repeat(payloadBytes)
      const options = hedgeMs === undefined ? undefined : { hedge: hedgeMs }
      let last = 0
      return Paxos.use((paxos) =>
        paxos.submit(encodeCommand(put(`key-${++last % KEYS}`, value)), options)
      )
    },
    // On an emulated WAN, latency depends on the leader's region, so always elect node 1.
    setup: ({ sites }) => (sites ? electFirstNode : Effect.void)
  }),
  transports: ["http2", "tcp", "unary"]
})

export const paxos = makePaxosBench(
  ReplicatedStore,
  "Durable Multi-Paxos puts with all-to-all voting (apps/paxos)"
)
export const paxosLeader = makePaxosBench(
  LeaderBasedStore,
  "Durable Multi-Paxos puts with leader-based voting"
)

/** Measures an idle cluster. Each operation only sleeps for one second. */
export const idle: ClusterBench = {
  ...paxos,
  description: "CPU and memory of an idle Paxos cluster (one operation is one second)",
  inflight: 1,
  // The warm-up must outlast the ten seconds without calls after which the leader goes idle.
  warmupSeconds: 15,
  client: async (settings) => ({
    ...(await paxos.client(settings)),
    operation: (done) => void setTimeout(done, 1000, false)
  })
}
