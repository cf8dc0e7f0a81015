/** Run this benchmark with `npm run bench -- examples/hotstuff/bench.ts`. */
import { equivocating } from "./faulty.ts"
import { HotStuff } from "./gen/hotstuff/v1/hotstuff_quorate.ts"
import { HotStuffNode } from "./hotstuff.ts"

export default {
  service: HotStuff,
  protocol: HotStuffNode,
  call: HotStuff.use((hotStuff) => hotStuff.submit({ amount: 1 })),
  attack: equivocating
}
