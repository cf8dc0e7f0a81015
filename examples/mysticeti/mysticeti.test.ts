import { it } from "@effect/vitest"
import { StateMachine } from "quorate"
import { Simulation } from "quorate/testing"
import { counter, toAddition } from "./counter.ts"
import { Counter } from "./gen/mysticeti/v1/mysticeti_pb.ts"
import { mysticeti } from "./mysticeti.ts"

it.effect.each([
  { group: "one of four nodes is Byzantine", nodes: 4, faulty: [4] },
  {
    group: "two of four nodes, with 2 of 7 votes, are Byzantine",
    nodes: 4,
    faulty: [1, 4],
    weights: [1, 3, 2, 1]
  }
])("correct nodes agree on the order when $group", ({ nodes, faulty, weights }) =>
  Simulation.check(
    mysticeti(counter, { depth: 4, interval: 8 }),
    {
      nodes,
      weights,
      byzantine: faulty,
      mayLag: true,
      runs: 2,
      calls: { submit: [1, 10].map(toAddition) }
    },
    (run) =>
      run.agreement(
        "submit",
        (result) => StateMachine.decodeResult(Counter.method.add, result).amount
      )
  )
)
