/** Benchmarks Gorums quorum calls with the same workload as bench/workloads/quorumCall.ts. */
import { once } from "node:events"
import { makeBaselineBench } from "./baselineBench.ts"

export const gorums = makeBaselineBench({
  description: "Gorums quorum calls that wait for a majority (Go)",
  name: "gorums",
  serve: async ({ addresses, start, program }) => {
    const nodes = addresses.map((address) => start(...program, address))
    await Promise.all(nodes.map((node) => once(node.stdout!, "data")))
    return nodes
  }
})
