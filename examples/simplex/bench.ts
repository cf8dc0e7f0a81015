/** Run this benchmark with `npm run bench -- examples/simplex/bench.ts`. */
import { add, counter } from "./counter.ts"
import { equivocating } from "./faulty.ts"
import { Simplex } from "./gen/simplex/v1/simplex_quorate.ts"
import { simplex } from "./simplex.ts"

export default {
  service: Simplex,
  protocol: simplex(counter),
  call: add(1),
  attack: equivocating
}
