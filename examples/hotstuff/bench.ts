/** Run this benchmark with `npm run bench -- examples/hotstuff/bench.ts`. */

import { defineExperiment, defineSystem } from "quorate/bench"
import { Attack } from "quorate/testing"
import { HotStuff } from "./gen/hotstuff/v1/hotstuff_quorate.ts"
import { HotStuffNode } from "./hotstuff.ts"

/** An equivocating leader: it proposes a block of commands to some nodes and none to the rest. */
const equivocating = Attack.equivocate(HotStuff, { propose: () => ({ requests: [] }) })

const system = defineSystem({
  service: HotStuff,
  protocol: HotStuffNode,
  call: HotStuff.use((hotStuff) => hotStuff.submit({ amount: 1 })),
  attack: equivocating
})

export default defineExperiment({ systems: { hotstuff: system }, inflight: [1, 16, 256] })
