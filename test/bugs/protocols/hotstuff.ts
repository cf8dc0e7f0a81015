import { HotStuffNode } from "../../../examples/hotstuff/hotstuff.ts"
import { defineSuite } from "../bug.ts"
import { forkAfterHiddenProposal } from "../counterexamples/hotstuff.ts"

const HOTSTUFF = "examples/hotstuff/hotstuff.ts"

export const suite = defineSuite(
  {
    protocol: HotStuffNode,
    options: {
      nodes: 4,
      byzantine: 1,
      mayLag: true,
      calls: { submit: [1, 10, -3].map((amount) => ({ amount })) }
    }
  },
  {
    "hotstuff-two-chain": {
      summary: "A node commits a block as soon as it locks that block",
      source: "Yin et al., 2019, section 5",
      edits: {
        [HOTSTUFF]: [
          [
            "{ blocks: [top, parent, block] }: Chain",
            "{ blocks: [top, parent], block = parent }: any"
          ]
        ]
      },
      violation: /agreement|durability|conflicting/,
      isRare: true,
      counterexample: () => forkAfterHiddenProposal(3)
    },
    "hotstuff-no-lock": {
      summary: "A node votes for a block that conflicts with its lock",
      source: "Yin et al., 2019, the safeNode predicate",
      edits: { [HOTSTUFF]: [[" && !isAbove(state.locked, getTip(chain))", ""]] },
      violation: /agreement|durability|conflicting/,
      isRare: true,
      counterexample: () => forkAfterHiddenProposal(4)
    },
    "hotstuff-lock-not-persisted": {
      summary: "A node loses its lock when it restarts",
      source: "Diem#1141; asonnino/hotstuff#70",
      edits: {
        [HOTSTUFF]: [
          ["      locked: GENESIS,\n", ""],
          ["requestedView: 0,", "requestedView: 0, locked: GENESIS,"],
          ["[persist.locked(parent)]", "[context.update.locked(parent)]"]
        ]
      },
      violation: /agreement|durability|conflicting/,
      isRare: true,
      counterexample: () => forkAfterHiddenProposal(4, [2, 3, 4])
    },
    "hotstuff-restart-without-timer": {
      summary: "A node that restarts after it has voted runs no view timer until the next view",
      source: "After stellar-core#2081",
      edits: {
        [HOTSTUFF]: [
          [
            "onStart: ({ state, setTimer }) =>",
            "onStart: ({ state, setTimer }) => state.voted.height > 0 ? [] :"
          ]
        ]
      },
      violation: /never completed|liveness/
    }
  }
)
