import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker } from "quorate/testing"
import { FastPaxos } from "./fastPaxos.ts"
import { calls, checkAgreement } from "./singleValue.ts"

it.effect("one text is chosen if node 1 begins a later round", () =>
  Effect.gen(function* () {
    const result = yield* ModelChecker.check(
      FastPaxos,
      { nodes: 3, calls, timers: [1, 0, 0] },
      checkAgreement
    )
    expect(result.isComplete).toBe(true)
  })
)
