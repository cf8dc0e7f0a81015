import { it } from "@effect/vitest"
import { Simulation } from "quorate/testing"
import { CounterNode, toAddition } from "./counter.ts"

it.effect("correct Alea-BFT nodes execute the same log when one node is Byzantine", () =>
  Simulation.check(CounterNode, {
    runs: 3,
    mayLag: true,
    calls: { submit: [1, 10].map(toAddition) }
  })
)
