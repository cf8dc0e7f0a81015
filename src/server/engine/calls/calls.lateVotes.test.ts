/** A node that was unreachable still needs the votes for calls that the client has acknowledged. */
import { expect, it } from "vitest"
import { makeSession } from "../../../../test/support/stepped/jsonProtocol.ts"
import { LIMITS } from "../../../base/limits.ts"
import { Sessions } from "./sessions.ts"

it("P5: a session requests votes dropped above its window once the client acknowledges", () => {
  const late = new Sessions({ ...LIMITS, windowCalls: 4 }, 4).add(makeSession(1))
  for (const index of [5, 6, 7]) late.dropIndex(2, index)
  expect(late.takeDropped(2)).toBeUndefined()
  // The client needs no reply below index 8, so calls 4 to 7 are late but not finished.
  late.acknowledge(8)
  expect([4, 5, 6, 7].filter((index) => late.isFinished(index))).toEqual([])
  expect(late.takeDropped(2)).toEqual({ from: 5, to: 8 })
})
