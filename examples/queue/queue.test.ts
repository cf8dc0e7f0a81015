import { assert, it } from "@effect/vitest"
import { checkReplicated } from "quorate-replicated/testing"
import { byTime, queue } from "./queue.ts"

it("the queue loses no jobs and issues unique leases under faults", { timeout: 600_000 }, () =>
  checkReplicated(
    queue,
    {
      add: (draw) => ({ id: draw("a", "b", "c"), payload: 1, attemptsMax: draw(1, 2) }),
      take: (draw) => ({ worker: draw("ann", "bob"), leaseMs: draw(1, 60_000) }),
      finish: (draw) => ({ id: draw("a", "b", "c"), lease: draw(1, 2, 3) }),
      fail: (draw) => ({ id: draw("a", "b", "c"), lease: draw(1, 2, 3), error: "no" }),
      revive: (draw) => ({ id: draw("a", "b", "c") })
    },
    {
      invariant: ({ jobs, leases, added, done }) => {
        const leased = Array.from(byTime(jobs, { only: ["leased"] }), ([, { lease }]) => lease!)
        assert.strictEqual(new Set(leased).size, leased.length)
        assert.isTrue(leased.every((lease) => lease <= leases))
        return jobs.size === added - done
      }
    }
  )
)
