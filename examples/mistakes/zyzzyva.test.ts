import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker } from "quorate/testing"
import { calls, checkAgreement } from "./singleValue.ts"
import { ZyzzyvaNode } from "./zyzzyva.ts"

it.effect("one text is chosen, although the first primary lies", () =>
  Effect.gen(function* () {
    const result = yield* ModelChecker.check(
      ZyzzyvaNode,
      {
        nodes: 3,
        calls,
        byzantineClient: true,
        recipients: (call) => (call === 0 ? [1, 3] : [2]),
        timers: [1, 1, 2]
      },
      checkAgreement
    )
    expect(result.isComplete).toBe(true)
  })
)
