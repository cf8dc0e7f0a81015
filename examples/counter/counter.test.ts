import { it } from "@effect/vitest"
import { Simulation } from "quorate/testing"
import { CounterNode } from "./counter.ts"
import { SimpleNode } from "./simple.ts"

it.effect("counts every call once across leader changes", () =>
  Simulation.check(
    CounterNode,
    { nodes: 3, runs: 10, calls: { add: [{ amount: 1 }, { amount: 10 }, { amount: -3 }] } },
    (run) => [run.agreement("add", ({ total }) => total), run.replied("add", 1)]
  )
)

it.effect("counts every call once with a fixed leader", () =>
  Simulation.check(
    SimpleNode,
    { nodes: 5, leader: 1, runs: 10, calls: { add: [{ amount: 1 }, { amount: 10 }] } },
    (run) => [run.agreement("add", ({ sum }) => sum), run.replied("add", 1)]
  )
)
