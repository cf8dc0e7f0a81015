/** Run this benchmark with `npm run bench -- examples/alea/bench.ts`. */
import { defineExperiment, defineSystem } from "quorate/bench"
import { add, CounterNode } from "./counter.ts"
import { Alea } from "./gen/alea/v1/alea_quorate.ts"

const system = defineSystem({ service: Alea, protocol: CounterNode, call: add(1) })

export default defineExperiment({ systems: { alea: system }, inflight: [1, 16, 256] })
