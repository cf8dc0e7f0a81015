/** Run this benchmark with `npm run bench -- examples/mysticeti/bench.ts`. */
import { defineExperiment, defineSystem } from "quorate/bench"
import { add, counter } from "./counter.ts"
import { equivocating } from "./faulty.ts"
import { Mysticeti } from "./gen/mysticeti/v1/mysticeti_quorate.ts"
import { mysticeti } from "./mysticeti.ts"

const system = defineSystem({
  service: Mysticeti,
  protocol: mysticeti(counter),
  call: add(1),
  attack: equivocating
})

export default defineExperiment({ systems: { mysticeti: system }, inflight: [1, 16, 256] })
