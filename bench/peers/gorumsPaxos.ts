/**
 * Benchmarks one leader-based Paxos phase: for each request, the first replica makes a Gorums
 * quorum call and counts the replies. `simple-paxos` is the all-to-all equivalent.
 */
import { once } from "node:events"
import { buildGoProgram, makeBaselineBench } from "./baselineBench.ts"

export const gorumsPaxos = makeBaselineBench({
  description: "One durable Paxos phase per call, as a Gorums quorum call (Go)",
  name: "gorums-paxos",
  payloadBytes: 0,
  build: () => buildGoProgram("gorums/paxos"),
  serve: async ({ addresses, start, program }) => {
    const replicas = addresses.map((_, index) => start(...program, `${index}`, addresses.join()))
    await Promise.all(replicas.map((replica) => once(replica.stdout!, "data")))
    return replicas
  }
})
