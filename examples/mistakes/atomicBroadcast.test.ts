import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker } from "quorate/testing"
import { Skeen } from "./atomicBroadcast.ts"

it.effect("all nodes give a text the same position", () =>
  Effect.gen(function* () {
    const result = yield* ModelChecker.check(
      Skeen,
      { nodes: 2, calls: { broadcast: [{ text: "a" }, { text: "b" }] } },
      (group) => group.agreement("broadcast", ({ position }) => position)
    )
    expect(result.isComplete).toBe(true)
  })
)
