/** Run this benchmark with `npm run bench -- examples/tendermint/bench.ts`. */

import { defineExperiment, defineSystem } from "quorate/bench"
import { Attack } from "quorate/testing"
import { Tendermint } from "./gen/tendermint/v1/tendermint_quorate.ts"
import { hashValue, TendermintNode } from "./tendermint.ts"

/** An equivocating node: it proposes two values and sends each peer votes for the value it saw. */
const equivocating = Attack.equivocate(Tendermint, {
  propose: ({ value }) => ({ value: { requests: value!.requests.slice(1) } }),
  prevote: (_, { propose }) => propose && { id: hashValue(propose.value!) },
  precommit: (_, { propose }) => propose && { id: hashValue(propose.value!) }
})

const system = defineSystem({
  service: Tendermint,
  protocol: TendermintNode,
  call: Tendermint.use((tendermint) => tendermint.submit({ amount: 1 })),
  attack: equivocating
})

export default defineExperiment({ systems: { tendermint: system }, inflight: [1, 16, 256] })
