import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Exhaustive } from "quorate/testing"
import { calls, oneText } from "./singleValue.ts"
import { ZyzzyvaNode } from "./zyzzyva.ts"

it.effect("one text is chosen, although the first primary lies", () =>
  Effect.gen(function* () {
    const result = yield* Exhaustive.check(
      ZyzzyvaNode,
      {
        nodes: 3,
        calls,
        lyingClient: true,
        reaches: (call) => (call === 0 ? [1, 3] : [2]),
        timers: [1, 1, 2]
      },
      oneText
    )
    expect(result.isComplete).toBe(true)
  })
)
