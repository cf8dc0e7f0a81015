import { counter, toAddition } from "../../../examples/simplex/counter.ts"
import { simplex } from "../../../examples/simplex/simplex.ts"
import { defineSuite } from "../bug.ts"

const SIMPLEX = "examples/simplex/simplex.ts"

export const suite = defineSuite(
  {
    protocol: simplex(counter),
    options: {
      nodes: 4,
      byzantine: 1,
      mayLag: true,
      calls: { submit: [1, 10, -3].map(toAddition) }
    }
  },
  {
    "simplex-nullify-after-finalize": {
      summary: "A node joins the nullification of a view that it has already finalized",
      source: "Chan and Pass, 2023, lemma 3.3",
      edits: {
        [SIMPLEX]: [
          [
            "view === context.state.view ? nullify(context) : []",
            "view === context.state.view ? nullify(context) : context.forward.nullify({ view })"
          ]
        ]
      },
      violation: /agreement|durability|conflicting/
    },
    "simplex-finalize-after-nullify": {
      summary: "A node finalizes a view although it has timed out in that view",
      source: "Chan and Pass, 2023, section 2.1, step 4",
      edits: {
        [SIMPLEX]: [["= state.timedOut < view", "= view === state.view || state.timedOut < view"]]
      },
      violation: /agreement|durability|conflicting/
    }
  }
)
