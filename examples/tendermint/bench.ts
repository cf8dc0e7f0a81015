/** `npm run bench -- examples/tendermint/bench.ts` measures it. */
import { equivocating } from "./faulty.ts"
import { Tendermint } from "./gen/tendermint/v1/tendermint_quorate.ts"
import { TendermintNode } from "./tendermint.ts"

export default {
  service: Tendermint,
  protocol: TendermintNode,
  faults: "byzantine",
  call: Tendermint.use((tendermint) => tendermint.submit({ amount: 1 })),
  attack: equivocating
}
