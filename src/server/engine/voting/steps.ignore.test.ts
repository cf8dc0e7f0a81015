import { describe, expect, it } from "vitest"
import { makeProtocol, makeRequest } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

const countersAfter = (reasons: ReadonlyArray<string>) => {
  const protocol = makeProtocol("p", {
    ask: ["multiparty", ({ message, ignore }) => ignore(message.reason)]
  })
  const nodes = new SteppedGroup(protocol, 1, "crash")
  for (const [at, reason] of reasons.entries())
    nodes.call(1, makeRequest("p", "ask", { reason }, { index: at + 1 }))
  return nodes.engines.get(1)!.status.counters
}

describe("the ignore directive", () => {
  it("counts each reason separately", () => {
    const counters = countersAfter(["stale ballot", "not requested", "stale ballot"])
    expect(counters).toEqual({ "ignored: stale ballot": 2, "ignored: not requested": 1 })
  })

  it("limits the number and length of distinct reasons", () => {
    const counters = countersAfter(Array.from({ length: 70 }, (_, at) => `${at}`.padEnd(500)))
    const labels = Object.keys(counters)
    expect([labels.length, counters["ignored"]]).toEqual([65, 6])
    expect(Math.max(...labels.map(({ length }) => length))).toBe("ignored: ".length + 100)
  })
})
