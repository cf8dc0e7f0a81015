/** Run this benchmark with `npm run bench -- examples/binary-agreement/bench.ts`. */
import { defineExperiment, defineSystem } from "quorate/bench"
import { BinaryAgreement, BinaryAgreementNode } from "quorate/blocks"

const system = defineSystem({
  service: BinaryAgreement,
  protocol: BinaryAgreementNode,
  group: { faults: "byzantine", durable: true },
  // The number of rounds is random, so the default deadline would cut off the slowest calls.
  call: BinaryAgreement.use((group) => group.agree({ yes: [1, 2] }, { timeout: "1 minute" }))
})

export default defineExperiment({ systems: { agreement: system }, inflight: [1, 4] })
