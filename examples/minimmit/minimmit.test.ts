import { it } from "@effect/vitest"
import { Simulation } from "quorate/testing"
import { CounterNode, toAddition } from "./counter.ts"

// The simulator derives the group from the protocol's requirements: six nodes, one Byzantine.
it.effect("correct Minimmit nodes agree when one node is Byzantine", () =>
  Simulation.check(
    CounterNode,
    { runs: 3, mayLag: true, calls: { submit: [1, 10, -3].map(toAddition) } },
    (run) => run.agreement("submit", ({ content }) => content)
  )
)
