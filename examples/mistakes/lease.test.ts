import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker } from "quorate/testing"
import { Leases } from "./lease.ts"

it.effect("no update is lost, whenever a lease ends", () =>
  Effect.gen(function* () {
    const result = yield* ModelChecker.check(
      Leases,
      { nodes: 3, calls: { add: [{}, {}] }, recipients: (call) => [call + 2], timers: [1, 0, 0] },
      (group) => {
        const totals = group.replies("add").map(({ message }) => message.total)
        return new Set(totals).size === totals.length
          ? { holds: true }
          : { holds: false, reason: `both calls got the total ${totals[0]}` }
      }
    )
    expect(result.isComplete).toBe(true)
  })
)
