import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Exhaustive } from "quorate/testing"
import { RaftNode } from "./raft.ts"
import { calls, oneText } from "./singleValue.ts"

it.effect("one entry is committed, whoever leads", () =>
  Effect.gen(function* () {
    const result = yield* Exhaustive.check(
      RaftNode,
      { nodes: 3, calls, reaches: (call) => [2 * call + 1], timers: [2, 0, 2] },
      oneText
    )
    expect(result.isComplete).toBe(true)
  })
)
