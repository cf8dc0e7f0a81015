import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker } from "quorate/testing"
import { ThreePhaseCommit } from "./threePhaseCommit.ts"

it.effect("all nodes commit, or none, however late messages are", () =>
  Effect.gen(function* () {
    const result = yield* ModelChecker.check(
      ThreePhaseCommit,
      { nodes: 3, calls: { transact: [{}] } },
      (group) => group.agreement("transact", ({ committed }) => committed)
    )
    expect(result.isComplete).toBe(true)
  })
)
