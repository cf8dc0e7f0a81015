/** Measures how long agreement takes, by the number of nodes (out of five) that vote yes. */
import { defineExperiment, defineSystem } from "quorate/bench"
import { BenOrNode } from "./benOr.ts"
import { BenOr } from "./gen/benor/v1/benor_quorate.ts"

const withYes = (...yes: Array<number>) =>
  defineSystem({ service: BenOr, protocol: BenOrNode, call: BenOr.use((it) => it.agree({ yes })) })

export default defineExperiment({
  systems: { "0 yes": withYes(), "1 yes": withYes(1), "2 yes": withYes(1, 2) },
  nodes: [5],
  inflight: [1]
})
