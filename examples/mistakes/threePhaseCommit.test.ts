import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Exhaustive } from "quorate/testing"
import { ThreePhases } from "./threePhaseCommit.ts"

it.effect("all nodes commit, or none, however late messages are", () =>
  Effect.gen(function* () {
    const result = yield* Exhaustive.check(
      ThreePhases,
      { nodes: 3, calls: { transact: [{}] } },
      (group) => group.agreement("transact", ({ committed }) => committed)
    )
    expect(result.isComplete).toBe(true)
  })
)
