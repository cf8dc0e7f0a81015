/** Run this benchmark with `npm run bench -- examples/mysticeti/bench.ts`. */

import { defineExperiment, defineSystem } from "quorate/bench"
import { Attack } from "quorate/testing"
import { add, counter } from "./counter.ts"
import { Mysticeti } from "./gen/mysticeti/v1/mysticeti_quorate.ts"
import { mysticeti } from "./mysticeti.ts"

/** An equivocating node: in every round, it sends half of its peers a block without requests. */
const equivocating = Attack.equivocate(Mysticeti, {
  propose: ({ timeMs }) => ({ requests: [], timeMs: timeMs + 1 })
})

const system = defineSystem({
  service: Mysticeti,
  protocol: mysticeti(counter),
  call: add(1),
  attack: equivocating
})

export default defineExperiment({ systems: { mysticeti: system }, inflight: [1, 16, 256] })
