/** Run this benchmark with `npm run bench -- examples/minimmit/bench.ts`. */
import { add, CounterNode } from "./counter.ts"
import { Minimmit } from "./gen/minimmit/v1/minimmit_quorate.ts"

export default { service: Minimmit, protocol: CounterNode, call: add(1) }
