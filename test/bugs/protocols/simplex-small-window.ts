import { counter, toAddition } from "../../../examples/simplex/counter.ts"
import { simplex } from "../../../examples/simplex/simplex.ts"
import { defineSuite } from "../bug.ts"

export const suite = defineSuite(
  {
    protocol: simplex(counter, { checkpointInterval: 2 }),
    options: {
      nodes: 4,
      byzantine: 1,
      mayLag: true,
      windows: { views: 4 },
      calls: { submit: [1, 10, -3].map(toAddition) }
    }
  },
  {
    "simplex-window-never-grows": {
      summary: "A node stops once every view in its window has failed",
      source: "Fischer, Lynch and Paterson, 1985",
      edits: { "examples/simplex/simplex.ts": [[', grows: "window"', ""]] },
      violation: /liveness/,
      regressionTest: {
        file: "test/simulation/fullLanes.test.ts",
        title: "recovers after every node has restarted"
      }
    }
  }
)
