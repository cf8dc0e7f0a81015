import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker, Simulation } from "quorate/testing"
import { RaftNode } from "./raft.ts"

it.effect("Raft nodes agree on the total after each call under injected faults", () =>
  Simulation.check(
    RaftNode,
    { nodes: 3, runs: 10, calls: { add: [{ amount: 1 }, { amount: 10 }, { amount: -3 }] } },
    (run) => [run.agreement("add", ({ total }) => total), run.replied("add", 1)]
  )
)

it.effect("Raft nodes agree on one call in every interleaving of the first term", () =>
  Effect.gen(function* () {
    const calls = { add: [{ amount: 1 }] }
    const options = { nodes: 3, calls, recipients: () => [1], timers: [1, 0, 0] }
    const result = yield* ModelChecker.check(RaftNode, options, (group) =>
      group.agreement("add", ({ total }) => total)
    )
    expect(result.isComplete).toBe(true)
  })
)
