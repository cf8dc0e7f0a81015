import { CounterNode, toAddition } from "../../../examples/minimmit/counter.ts"
import { defineSuite } from "../bug.ts"

const MINIMMIT = "examples/minimmit/minimmit.ts"
const PAPER = "Chou, Lewis-Pye and O'Grady, 2025"

export const suite = defineSuite(
  {
    protocol: CounterNode,
    options: { mayLag: true, calls: { submit: [1, 10, -3].map(toAddition) } }
  },
  {
    "minimmit-finalize-early": {
      summary: "A node finalizes a block with 2f + 1 votes",
      source: `${PAPER}, the definition of an L-notarization`,
      edits: {
        [MINIMMIT]: [
          ["large: ({ n, f }) => n - f }", "large: ({ f }) => 2 * f + 1 }"],
          ['      intersecting: [["mini", "large"]],\n', ""]
        ]
      },
      violation: /agreement|durability|conflicting/
    },
    "minimmit-skip-without-proof": {
      summary: "A node votes for a block without checking its parent or the views that it skips",
      source: `${PAPER}, the definition of a valid proposal`,
      edits: { [MINIMMIT]: [["if (!Chain.extendsChain(state, block)) return wait", ""]] },
      violation: /agreement|durability|conflicting/
    }
  }
)
