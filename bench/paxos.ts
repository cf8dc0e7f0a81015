/**
 * Measures the replicated key-value store: each command is ordered, logged at a majority, and run.
 */
import { Effect } from "effect"
import { put } from "../apps/paxos/commands.ts"
import { Paxos } from "../apps/paxos/protocol.ts"
import { requestOf } from "../apps/paxos/replicatedStore.ts"
import type { ClusterBench } from "./Bench.ts"
import { connect, serve, writeGroup } from "./quorate.ts"
import { WAYS } from "./ways.ts"

const KEYS = 1000

const paxosBy = (way: keyof typeof WAYS, about: string): ClusterBench => ({
  kind: "cluster",
  about,
  transports: ["link", "tcp", "unary"],
  nodes: 3,
  inflight: 64,
  payloadBytes: 16,
  prepare: (settings) => writeGroup(settings, { faults: "crash", durable: true }),
  node: (settings, id) => serve(settings, id, WAYS[way]),
  client: async (settings) => {
    const { payloadBytes, hedgeMs } = settings
    const value = "a".repeat(payloadBytes)
    const options = hedgeMs === undefined ? {} : { hedgeMs }
    let last = 0
    const next = (paxos: Paxos["Service"]) =>
      Effect.suspend(() => {
        const request = requestOf(put(`key-${++last % KEYS}`, value))
        return paxos.submit(request, undefined, options)
      })
    if (settings.sites === undefined) return connect(settings, Paxos, next)
    // Far from each other, it matters who leads: the node of the first site.
    const { LEAD_MS_MAX, makeLeader } = await import("../apps/paxos/cli/lead.ts")
    return connect(settings, Paxos, next, { first: makeLeader(1, LEAD_MS_MAX) })
  }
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
