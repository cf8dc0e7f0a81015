/** Run this benchmark with `npm run bench -- examples/tendermint/bench.ts`. */
import { defineExperiment, defineSystem } from "quorate/bench"
import { equivocating } from "./faulty.ts"
import { Tendermint } from "./gen/tendermint/v1/tendermint_quorate.ts"
import { TendermintNode } from "./tendermint.ts"

const system = defineSystem({
  service: Tendermint,
  protocol: TendermintNode,
  call: Tendermint.use((tendermint) => tendermint.submit({ amount: 1 })),
  attack: equivocating
})

export default defineExperiment({ systems: { tendermint: system }, inflight: [1, 16, 256] })
