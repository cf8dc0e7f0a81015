/** Run this benchmark with `npm run bench -- examples/hotstuff/bench.ts`. */
import { defineExperiment, defineSystem } from "quorate/bench"
import { equivocating } from "./faulty.ts"
import { HotStuff } from "./gen/hotstuff/v1/hotstuff_quorate.ts"
import { HotStuffNode } from "./hotstuff.ts"

const system = defineSystem({
  service: HotStuff,
  protocol: HotStuffNode,
  call: HotStuff.use((hotStuff) => hotStuff.submit({ amount: 1 })),
  attack: equivocating
})

export default defineExperiment({ systems: { hotstuff: system }, inflight: [1, 16, 256] })
