/** Run this benchmark with `npm run bench -- examples/tendermint/bench.ts`. */
import { equivocating } from "./faulty.ts"
import { Tendermint } from "./gen/tendermint/v1/tendermint_quorate.ts"
import { TendermintNode } from "./tendermint.ts"

export default {
  service: Tendermint,
  protocol: TendermintNode,
  call: Tendermint.use((tendermint) => tendermint.submit({ amount: 1 })),
  attack: equivocating
}
