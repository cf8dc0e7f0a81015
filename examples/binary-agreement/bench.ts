/** Run this benchmark with `npm run bench -- examples/binary-agreement/bench.ts`. */
import { defineExperiment, defineSystem } from "quorate/bench"
import { AgreementNode, BinaryAgreement } from "quorate/blocks"

const system = defineSystem({
  service: BinaryAgreement,
  protocol: AgreementNode,
  group: { faults: "byzantine", durable: true },
  call: BinaryAgreement.use((group) => group.agree({ yes: [1, 2] }))
})

export default defineExperiment({ systems: { agreement: system }, inflight: [1, 4] })
