/** Run this benchmark with `npm run bench -- examples/simplex/bench.ts`. */
import { defineExperiment, defineSystem } from "quorate/bench"
import { add, counter } from "./counter.ts"
import { equivocating } from "./faulty.ts"
import { Simplex } from "./gen/simplex/v1/simplex_quorate.ts"
import { simplex } from "./simplex.ts"

const system = defineSystem({
  service: Simplex,
  protocol: simplex(counter),
  call: add(1),
  attack: equivocating
})

export default defineExperiment({ systems: { simplex: system }, inflight: [1, 16, 256] })
