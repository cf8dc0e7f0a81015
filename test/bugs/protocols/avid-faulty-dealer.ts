/** AVID with a Byzantine dealer. Calls may block, so only agreement and totality must hold. */
import { AvidNode } from "../../../apps/blocks/avid.ts"
import { defineSuite } from "../bug.ts"
import { dealInconsistently } from "../counterexamples/avid.ts"
import { values } from "./avid.ts"

const AVID = "apps/blocks/avid.ts"

export const suite = defineSuite(
  {
    protocol: AvidNode,
    options: { nodes: 4, byzantine: [1], allowBlocking: true, calls: { disperse: values } },
    property: (run) => [run.agreement("disperse", ({ data }) => data), run.totality("disperse")]
  },
  {
    "avid-no-reencoding": {
      summary: "A node sends `ready` without checking that the fragments encode one value",
      source: "HoneyBadgerBFT#65",
      edits: { [AVID]: [["isConsistent(votes.matching, group)", "true"]] },
      violation: /agreement/,
      isRare: true,
      counterexample: dealInconsistently
    },
    "avid-no-amplification": {
      summary: "A node does not send `ready` after f + 1 `ready` messages",
      source: "Miller et al., 2016, figure 2",
      edits: {
        [AVID]: [["oneCorrect: ({ votes, forward }) => forward.ready({ root: votes.value }),", ""]]
      },
      violation: /totality/
    },
    "avid-small-echo-quorum": {
      summary: "A node sends `ready` as soon as it can decode, after f + 1 echoes",
      source: "Cachin and Tessaro, 2005, the rule for echo messages",
      edits: {
        [AVID]: [
          ["agreed: ({ votes, forward,", "agreed: { oneCorrect: ({ votes, forward,"],
          ['ignore("inconsistent fragments")', 'ignore("inconsistent fragments") }']
        ]
      },
      violation: /totality|agreement|conflicting/
    },
    "avid-large-decoding-threshold": {
      summary: "A node waits for 2f + 1 fragments, although only f + 1 are certain to arrive",
      source: "Miller et al., 2016, figure 2",
      edits: { [AVID]: [["< getThreshold(system)", "< 2 * system.faults + 1"]] },
      violation: /totality/
    }
  }
)
