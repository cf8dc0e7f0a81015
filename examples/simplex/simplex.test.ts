import { it } from "@effect/vitest"
import { Simulation } from "quorate/testing"
import { counter, toAddition } from "./counter.ts"
import { equivocating } from "./faulty.ts"
import { simplex } from "./simplex.ts"

it.effect("correct Simplex nodes agree when a leader equivocates and timers fire early", () =>
  Simulation.check(
    simplex(counter),
    {
      nodes: 4,
      byzantine: { nodes: [4], attack: equivocating },
      faults: { earlyTimers: true },
      runs: 3,
      mayLag: true,
      calls: { submit: [1, 10, -3].map(toAddition) }
    },
    (run) => run.agreement("submit", ({ content }) => content)
  )
)
