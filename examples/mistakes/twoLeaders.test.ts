import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Exhaustive } from "quorate/testing"
import { FastPaxos } from "./fastPaxos.ts"
import { calls, oneText } from "./singleValue.ts"

it.effect("one text is chosen if nodes 1 and 3 begin later rounds", () =>
  Effect.gen(function* () {
    const result = yield* Exhaustive.check(
      FastPaxos,
      { nodes: 3, calls, reaches: (call) => [2 * call + 1], timers: [3, 0, 1] },
      oneText
    )
    expect(result.isComplete).toBe(true)
  })
)
