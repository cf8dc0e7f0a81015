import { CounterNode, toAddition } from "../../../examples/alea/counter.ts"
import { defineSuite } from "../bug.ts"

const ALEA = "examples/alea/alea.ts"
const DIVERGENCE = /agreement|conflicting|durability/

export const suite = defineSuite(
  {
    protocol: CounterNode,
    options: { mayLag: true, calls: { submit: [1, 10, -3].map(toAddition) } }
  },
  {
    "alea-skip-missing": {
      summary: "A node skips a chosen batch that it has not received",
      source: "Antunes et al., 2024, the rule for FILL-GAP",
      edits: {
        [ALEA]: [
          ["(batch === undefined) return [forward", "(false) return [forward"],
          ["toCommands(context, batch.data)", "batch ? toCommands(context, batch.data) : []"]
        ]
      },
      violation: DIVERGENCE
    },
    "alea-unverified-filler": {
      summary: "A node executes the batch of any `filler` message",
      source: "Antunes et al., 2024, the rule for FILLER",
      edits: { [ALEA]: [["(it) => isVcbcProof(", "(it) => true || isVcbcProof("]] },
      violation: DIVERGENCE,
      isRare: true
    },
    "alea-no-overdue-calls": {
      summary: "Only one node ever proposes a client's requests",
      source: "Antunes et al., 2024: a client sends a slow request to more replicas",
      edits: { [ALEA]: [["number <= state.overdue", "false"]] },
      violation: /liveness/
    }
  }
)
