/**
 * Measures the replicated key-value store: each command is ordered, logged at a majority, and run.
 */
import { Effect } from "effect"
import { put } from "../../apps/paxos/kv/commands.ts"
import { requestOf } from "../../apps/paxos/kv/replicatedStore.ts"
import { Paxos } from "../../apps/paxos/protocol.ts"
import { benchOf } from "../harness/program.ts"
import type { ClusterBench } from "../harness/types.ts"
import { WAYS } from "./variants.ts"

const KEYS = 1000

/** Only a client loads the command line: in a node it would count as the memory of the store. */
const leadFirst = Effect.flatMap(
  Effect.promise(() => import("../../apps/paxos/kv/cli/transferLeadership.ts")),
  ({ makeLeader, LEAD_MS_MAX }) => makeLeader(1, LEAD_MS_MAX)
)

const paxosBy = (way: keyof typeof WAYS, about: string): ClusterBench => ({
  ...benchOf(about, {
    service: Paxos,
    protocol: WAYS[way],
    faults: "crash",
    call: ({ payloadBytes, hedgeMs }) => {
      const value = "a".repeat(payloadBytes)
      const options = hedgeMs === undefined ? {} : { hedgeMs }
      let last = 0
      return Paxos.use((paxos) =>
        paxos.submit(requestOf(put(`key-${++last % KEYS}`, value)), undefined, options)
      )
    },
    // The leader matters if nodes are far from each other, or if node 1 is to fail.
    first: ({ sites, fault }) => (sites || fault ? leadFirst : Effect.void)
  }),
  transports: ["link", "tcp", "unary"]
})

export const paxos = paxosBy("all-to-all", "apps/paxos: puts into the replicated store, durable")
export const paxosLeader = paxosBy(
  "leader",
  "the same store, but nodes vote to the leader alone, which tells them the result"
)
export const paxosCall = paxosBy(
  "call",
  "the same store, but each call starts an all-to-all phase of its own"
)

/** An operation is a second in which nothing happens. */
export const idle: ClusterBench = {
  ...paxos,
  about: "CPU and memory of the same store while its client does nothing: an operation is a second",
  inflight: 1,
  // The leader rests after ten seconds without a call.
  warmupSeconds: 15,
  client: async (settings) => ({
    ...(await paxos.client(settings)),
    operation: (done) => void setTimeout(done, 1000, false)
  })
}
