import { FastPaxosNode } from "../../../examples/fast-paxos/fastPaxos.ts"
import { calls, checkAgreement } from "../../../examples/mistakes/singleValue.ts"
import { defineSuite } from "../bug.ts"

const FAST_PAXOS = "examples/fast-paxos/fastPaxos.ts"
const of = [1, 2, 3, 4, 5]

export const suite = defineSuite(
  {
    protocol: FastPaxosNode,
    options: { nodes: 5, quorums: { fast: { needed: 4, of }, classic: { needed: 3, of } }, calls },
    property: checkAgreement
  },
  {
    "fastpaxos-any-value": {
      summary: "The coordinator recovers from a collision with any reported value",
      source: "Lamport, 2006, figure 2",
      edits: { [FAST_PAXOS]: [["values.find(mayBeChosen) ?? values[0]", "values[0]"]] },
      violation: /agreement/
    }
  }
)
