import { Raft } from "../../../examples/mistakes/gen/mistakes/v1/mistakes_quorate.ts"
import { RaftNode } from "../../../examples/mistakes/raft.ts"
import { calls, checkAgreement, VOTER } from "../../../examples/mistakes/singleValue.ts"
import { defineSuite } from "../bug.ts"
import { makeModelCheck } from "../counterexamples/makeModelCheck.ts"

const clients = calls.propose.map((text) => Raft.use((nodes) => nodes.propose(text)))
const check = makeModelCheck(
  RaftNode,
  { nodes: 3, calls, recipients: (call) => [2 * call + 1], timers: [2, 0, 2] },
  checkAgreement
)

export const suite = defineSuite(
  { protocol: RaftNode, options: { nodes: 3, leader: VOTER, clients }, property: checkAgreement },
  {
    "raft-figure-8": {
      summary: "The same as `raft-commits-old-term`, in a simplified model with a single value",
      source: "Ongaro and Ousterhout, 2014, figure 8",
      edits: { "examples/mistakes/raft.ts": [["entry.round < round", "entry.round > round"]] },
      violation: /agreement/,
      isRare: true,
      counterexample: check(18)
    }
  }
)
