import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker } from "quorate/testing"
import { TwoPhaseCommit } from "./twoPhaseCommit.ts"

it.effect("all nodes commit, or none, although one starts again", () =>
  Effect.gen(function* () {
    const result = yield* ModelChecker.check(
      TwoPhaseCommit,
      { nodes: 3, calls: { transact: [{}] }, crashes: 1 },
      (group) => group.agreement("transact", ({ committed }) => committed)
    )
    expect(result.isComplete).toBe(true)
  })
)
