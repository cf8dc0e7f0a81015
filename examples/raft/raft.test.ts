import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker, Simulation } from "quorate/testing"
import { RaftNode } from "./raft.ts"

it.effect("every call is counted once, whoever leads", () =>
  Simulation.check(
    RaftNode,
    { nodes: 3, runs: 10, calls: { add: [{ amount: 1 }, { amount: 10 }, { amount: -3 }] } },
    (run) => [run.agreement("add", ({ total }) => total), run.replied("add", 1)]
  )
)

it.effect("the first leader counts a call, in every order", () =>
  Effect.gen(function* () {
    const calls = { add: [{ amount: 1 }] }
    const options = { nodes: 3, calls, recipients: () => [1], timers: [1, 0, 0] }
    const result = yield* ModelChecker.check(RaftNode, options, (group) =>
      group.agreement("add", ({ total }) => total)
    )
    expect(result.isComplete).toBe(true)
    // Some orders end with an answer.
    const found = yield* Effect.flip(
      ModelChecker.check(RaftNode, options, (group) =>
        group.replies("add").length === 0 ? { holds: true } : { holds: false, reason: "answered" }
      )
    )
    expect(found.reason).toBe("answered")
  })
)
