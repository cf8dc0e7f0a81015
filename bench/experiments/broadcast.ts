/** AVID and Bracha's broadcast with large values, on nodes that have equal uplinks. */
import { defineExperiment, defineSystem } from "quorate/bench"
import { Avid, AvidNode } from "quorate/blocks"
import { bracha } from "../workloads/bracha.ts"

const avid = defineSystem({
  service: Avid,
  protocol: AvidNode,
  group: { faults: "byzantine" },
  call: ({ payloadBytes }) => {
    const data = new Uint8Array(payloadBytes).fill(1)
    return Avid.use((client) => client.disperse({ data }))
  }
})

export default defineExperiment({
  systems: { avid, bracha },
  nodes: [4, 8, 16],
  inflight: [2],
  payloadBytes: [60_000],
  sites: { names: ["Region"], roundTripMs: [[2]], nodeMbitPerSec: 100 },
  seconds: 4
})
