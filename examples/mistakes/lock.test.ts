import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Exhaustive } from "quorate/testing"
import { Lock } from "./lock.ts"

it.effect("one node at most has the lock", () =>
  Effect.gen(function* () {
    const result = yield* Exhaustive.check(
      Lock,
      { nodes: 3, calls: { enter: [{}, {}] }, reaches: (call) => [call + 1] },
      (group) =>
        group.replies("enter").length < 2
          ? { holds: true }
          : { holds: false, why: "two have entered" }
    )
    expect(result.isComplete).toBe(true)
  })
)
