/** AVID with a correct dealer, whose calls must complete. See also avid-faulty-dealer.ts. */

import { AvidNode } from "../../../apps/blocks/avid.ts"
import { bytesEqual } from "../../../src/base/bytes.ts"
import { defineSuite } from "../bug.ts"

const AVID = "apps/blocks/avid.ts"
const FRAGMENTS = "apps/blocks/fragments.ts"
/** An invalid fragment or value can prevent delivery, or corrupt it at some nodes or at all. */
const ANY_GUARANTEE = /agreement|validity|conflicting|liveness|totality|replied/

export const values = ["a value that spans several fragments", "another value", ""].map((text) => ({
  data: new TextEncoder().encode(text)
}))

export const suite = defineSuite(
  {
    protocol: AvidNode,
    options: { nodes: 4, byzantine: [2], leader: 1, calls: { disperse: values } },
    property: (run) => [
      run.agreement("disperse", ({ data }) => data),
      run.replied("disperse", 3),
      run
        .replies("disperse")
        .every(({ message }) => values.some(({ data }) => bytesEqual(data, message.data)))
        ? { holds: true }
        : { holds: false, reason: "validity: a node delivered a value that no client sent" }
    ]
  },
  {
    "avid-unchecked-proof": {
      summary: "A node counts an echo without verifying its Merkle proof",
      source: "erlang-hbbft#9",
      edits: { [AVID]: [["isFragmentOf(author, message, group)", "true"]] },
      violation: ANY_GUARANTEE
    },
    "avid-unchecked-position": {
      summary: "A node accepts a fragment whose Merkle proof is for another node's position",
      source: "Cachin and Tessaro, 2005, the rule for echo messages",
      edits: {
        [FRAGMENTS]: [
          [
            "verify(fragment, system.rank(owner), system.size)",
            "system.members.some((_, rank) => verify(fragment, rank, system.size))"
          ]
        ]
      },
      violation: ANY_GUARANTEE
    },
    "avid-unchecked-dealer": {
      summary: "A node echoes a fragment from a node that is not the dealer",
      source: "hbbft, commit babbd2f",
      edits: { [AVID]: [["author === parameters.dealer", "true"]] },
      violation: ANY_GUARANTEE,
      isRare: true
    },
    "avid-mixed-roots": {
      summary: "A node decodes from all valid echoes, whatever their root",
      source: "Miller et al., 2016, figure 2",
      edits: { [AVID]: [[".for(votes.value).matching", ".all"]] },
      violation: ANY_GUARANTEE
    },
    "avid-early-decoding": {
      summary: "A node decodes after a quorum of `ready` messages, from only f fragments",
      source: "Miller et al., 2016, figure 2",
      edits: { [AVID]: [["< getThreshold(system)", "< system.faults"]] },
      violation: ANY_GUARANTEE
    },
    "avid-no-late-decoding": {
      summary: "A node never decodes if a quorum of `ready` messages overtakes the fragments",
      source: "Miller et al., 2016, figure 2",
      edits: { [AVID]: [["getThreshold(system)) return wait", "getThreshold(system)) return []"]] },
      violation: /liveness|totality|replied/
    }
  }
)
