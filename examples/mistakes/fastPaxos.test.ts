import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Exhaustive } from "quorate/testing"
import { FastPaxos } from "./fastPaxos.ts"
import { calls, oneText } from "./singleValue.ts"

it.effect("one text is chosen if node 1 begins a later round", () =>
  Effect.gen(function* () {
    const result = yield* Exhaustive.check(
      FastPaxos,
      { nodes: 3, calls, timers: [1, 0, 0] },
      oneText
    )
    expect(result.isComplete).toBe(true)
  })
)
