/** Run this benchmark with `npm run bench -- examples/minimmit/bench.ts`. */
import { defineExperiment, defineSystem } from "quorate/bench"
import { add, CounterNode } from "./counter.ts"
import { Minimmit } from "./gen/minimmit/v1/minimmit_quorate.ts"

const system = defineSystem({ service: Minimmit, protocol: CounterNode, call: add(1) })

export default defineExperiment({ systems: { minimmit: system }, inflight: [1, 16, 256] })
