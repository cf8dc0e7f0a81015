import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker } from "quorate/testing"
import { FastPaxos } from "./fastPaxos.ts"
import { calls, checkAgreement } from "./singleValue.ts"

it.effect("one text is chosen if nodes 1 and 3 begin later rounds", () =>
  Effect.gen(function* () {
    const result = yield* ModelChecker.check(
      FastPaxos,
      { nodes: 3, calls, recipients: (call) => [2 * call + 1], timers: [3, 0, 1] },
      checkAgreement
    )
    expect(result.isComplete).toBe(true)
  })
)
