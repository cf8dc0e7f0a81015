import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker } from "quorate/testing"
import { Lock } from "./lock.ts"

it.effect("one node at most has the lock", () =>
  Effect.gen(function* () {
    const result = yield* ModelChecker.check(
      Lock,
      { nodes: 3, calls: { enter: [{}, {}] }, recipients: (call) => [call + 1] },
      (group) =>
        group.replies("enter").length < 2
          ? { holds: true }
          : { holds: false, reason: "two have entered" }
    )
    expect(result.isComplete).toBe(true)
  })
)
