import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker } from "quorate/testing"
import { RaftNode } from "./raft.ts"
import { calls, checkAgreement } from "./singleValue.ts"

it.effect("one entry is committed, whoever leads", () =>
  Effect.gen(function* () {
    const result = yield* ModelChecker.check(
      RaftNode,
      { nodes: 3, calls, recipients: (call) => [2 * call + 1], timers: [2, 0, 2] },
      checkAgreement
    )
    expect(result.isComplete).toBe(true)
  })
)
