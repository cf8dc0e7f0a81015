/** Run this benchmark with `npm run bench -- examples/honey-badger/bench.ts`. */
import { defineExperiment, defineSystem } from "quorate/bench"
import { add, CounterNode } from "./counter.ts"
import { HoneyBadger } from "./gen/honeybadger/v1/honeybadger_quorate.ts"

const system = defineSystem({ service: HoneyBadger, protocol: CounterNode, call: add(1) })

export default defineExperiment({ systems: { honeyBadger: system }, inflight: [1, 16, 256] })
