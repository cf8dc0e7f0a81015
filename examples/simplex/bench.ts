/** Run this benchmark with `npm run bench -- examples/simplex/bench.ts`. */

import { defineExperiment, defineSystem } from "quorate/bench"
import { Attack } from "quorate/testing"
import { add, counter } from "./counter.ts"
import { Simplex } from "./gen/simplex/v1/simplex_quorate.ts"
import { simplex } from "./simplex.ts"

/** An equivocating leader: it proposes a block of requests to some nodes and none to the rest. */
const equivocating = Attack.equivocate(Simplex, { propose: () => ({ requests: [] }) })

const system = defineSystem({
  service: Simplex,
  protocol: simplex(counter),
  call: add(1),
  attack: equivocating
})

export default defineExperiment({ systems: { simplex: system }, inflight: [1, 16, 256] })
