import { CounterNode, toAddition } from "../../../examples/honey-badger/counter.ts"
import { defineSuite } from "../bug.ts"

const SUBSET = "apps/blocks/commonSubset.ts"

export const suite = defineSuite(
  {
    protocol: CounterNode,
    options: { mayLag: true, calls: { submit: [1, 10, -3].map(toAddition) } }
  },
  {
    "honey-badger-skip-missing": {
      summary: "The common subset omits a chosen proposal whose broadcast has not finished",
      source: "Miller et al., 2016, figure 4, the last rule",
      edits: { [SUBSET]: [["proposals.length < chosen.length ? wait : ", ""]] },
      violation: /agreement|conflicting|durability/
    },
    "honey-badger-unverified-batch": {
      summary: "A node executes a chosen batch without verifying it",
      source: "Miller et al., 2016, figure 1",
      edits: {
        "examples/honey-badger/honeyBadger.ts": [
          [
            "Proof.verify(context.verifier, BatchSchema, data) ?? []",
            "Proof.assumeVerified(Batches.unpack(BatchSchema, data))"
          ],
          ["parameters: () => ({ accepts })", "parameters: () => ({})"]
        ]
      },
      violation: /handler error|validity/
    },
    "honey-badger-no-rejection": {
      summary: "A node never votes against a proposal that has not arrived",
      source: "Miller et al., 2016, figure 4, the third rule",
      edits: { [SUBSET]: [["!system.isQuorum(chosen, quorums.enough)", "true"]] },
      violation: /liveness|totality/
    }
  }
)
