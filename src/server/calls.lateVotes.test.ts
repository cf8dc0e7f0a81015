/** A node that was away still gets votes for calls that the client has acknowledged. */
import { expect, it } from "vitest"
import { LIMITS } from "../../src/base/limits.ts"
import { Sessions } from "../../src/server/sessions.ts"
import { makeSession } from "../../test/support/engines.ts"

it("P5: votes dropped above the window are asked for again once the client acknowledges", () => {
  const late = new Sessions({ ...LIMITS, windowCalls: 4 }, 4).add(makeSession(1))
  for (const index of [5, 6, 7]) late.dropIndex(2, index)
  expect(late.takeDropped(2)).toBeUndefined()
  // The client needs no answer below 8, so calls 4 to 7 are late, and not finished.
  late.acknowledge(8)
  expect([4, 5, 6, 7].filter((index) => late.isFinished(index))).toEqual([])
  expect(late.takeDropped(2)).toEqual({ from: 5, to: 8 })
})
