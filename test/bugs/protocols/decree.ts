import { checkAgreement } from "../../../examples/mistakes/singleValue.ts"
import { DecreeNode } from "../../../examples/single-decree/decree.ts"
import { TWO_PROPOSERS } from "../../sim/smallGroups.ts"
import { defineSuite } from "../bug.ts"
import { makeModelCheck } from "../counterexamples/makeModelCheck.ts"

const DECREE = "examples/single-decree/decree.ts"
const checkWithRestart = makeModelCheck(
  DecreeNode,
  { ...TWO_PROPOSERS, crashes: 1, statesMax: 150_000 },
  checkAgreement
)

export const suite = defineSuite(
  {
    protocol: DecreeNode,
    options: { nodes: 3, calls: { propose: ["a", "b", "c"].map((text) => ({ text })) } },
    property: checkAgreement
  },
  {
    "decree-lowest-ballot": {
      summary: "A proposer adopts the reported value with the lowest ballot",
      source: "Lamport, 2001, section 2.2, P2c",
      edits: { [DECREE]: [["b.ballot - a.ballot", "a.ballot - b.ballot"]] },
      violation: /agreement/
    },
    "decree-promise-not-persisted": {
      summary: "A restarted acceptor remembers only the ballot that it last accepted",
      source: "Lamport, 2001, section 2.5",
      edits: {
        [DECREE]: [
          [
            "lanes: {",
            `onStart: ({ state, persist }) => persist.promised(state.accepted?.ballot ?? 0),
            lanes: {`
          ]
        ]
      },
      violation: /agreement/,
      isRare: true,
      counterexample: checkWithRestart(12)
    }
  }
)
