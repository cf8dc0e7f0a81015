import { describe, expect, it } from "vitest"
import { LIMITS } from "../../../src/base/limits.ts"
import { bracha } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

const NOW = 1_000_000
const text = { text: "a" }
const makeGroup = (sessionsMax: number): SteppedGroup => {
  const group = new SteppedGroup(bracha, 4, "byzantine", { sessionsMax })
  group.atMs = NOW
  return group
}

describe("a client that opens sessions to evict other clients", () => {
  it("cannot evict recent sessions by dating its own sessions in the future", () => {
    const group = makeGroup(4)
    const others = [1, 2].map((client) => ({ client, openedMs: NOW - 5_000 }))
    for (const other of others) group.call(1, "broadcast", text, other)
    for (let client = 3; client < 40; client++)
      for (const aheadMs of [60_000, 60_001])
        group.call(1, "broadcast", text, { client, openedMs: NOW + aheadMs })
    const codes = group.clientReplies.map(({ code }) => code)
    expect(new Set(codes)).toEqual(new Set(["resource_exhausted", "too_early"]))
    group.forgetAnswers()
    for (const other of others) group.call(1, "broadcast", text, other)
    expect(group.clientReplies).toEqual([])
    expect(group.counts(1)["session_evicted"]).toBeUndefined()
  })

  it("cannot exceed its quota with future-dated sessions, even without a link", () => {
    const group = makeGroup(128)
    for (let client = 1; client <= 200; client++) {
      const openedMs = NOW + 55_000
      group.call(1, "broadcast", text, { client, openedMs, name: "at 10.0.0.1" })
    }
    expect(group.sizes(1)["sessions"]).toBe(LIMITS.sessionsPerClientMax)
    group.forgetAnswers()
    for (let client = 201; client <= 240; client++)
      group.call(1, "broadcast", text, { client, openedMs: NOW, name: `client ${client}` })
    expect(group.clientReplies).toEqual([])
  })

  it("cannot expire sessions that are younger than sessionEvictAgeMs", () => {
    const group = makeGroup(4)
    for (let client = 1; client < 200; client++)
      group.call(1, "broadcast", text, { client, openedMs: NOW - 10_100 + client })
    const told = group.clientReplies.map(({ expiryWatermarkMs = 0 }) => expiryWatermarkMs)
    expect(Math.max(...told)).toBe(NOW - 10_000)
  })
})
