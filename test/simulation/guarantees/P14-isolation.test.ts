/** P14: A slow or stuck peer, group or disk does not delay the rest of the system. */
import { describe, expect, it } from "vitest"
import { makeCounter } from "../../support/protocols/counter.ts"
import { bracha, makeProtocol } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

/** Completes `calls` calls on nodes 1 to 3, and returns the number of delivery attempts. */
const messages = (group: SteppedGroup, calls: number, stuck: number | undefined): number => {
  let passed = 0
  for (let index = 1; index <= calls; index++) {
    for (const id of [1, 2, 3])
      group.call(id, "broadcast", { text: "a" }, { index, ackedBelow: index })
    group.pass(({ to }) => {
      passed++
      return to !== stuck
    })
  }
  for (const id of [1, 2, 3]) expect(group.ended(id)).toHaveLength(calls)
  return passed
}

const tight = { peerInFlightBytesMax: 4_096, windowCalls: 64, earlyVotesMax: 64 }

describe("P14: isolation", () => {
  it("bounds the messages and in-flight bytes that a stuck peer costs", () => {
    const free = messages(new SteppedGroup(bracha, 4, "byzantine", tight), 300, undefined)
    const group = new SteppedGroup(bracha, 4, "byzantine", tight)
    expect(messages(group, 300, 4)).toBeLessThanOrEqual(2 * free)
    for (const id of [1, 2, 3]) expect(group.bytesInFlight(id, 4)).toBeLessThanOrEqual(4_096)
  })

  it("lets a stuck peer catch up within the in-flight limit once it recovers", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", tight)
    messages(group, 60, 4)
    for (let times = 0; times < 20; times++) group.pass()
    expect(group.sizes(1)["sent"]).toBe(0)
    for (const id of [1, 2, 3])
      group.call(id, "broadcast", { text: "a" }, { index: 61, ackedBelow: 61 })
    group.pass()
    expect(group.ended(4)).toContain(61)
  })

  it("keeps deciding while one member lags in a protocol lane", () => {
    const group = new SteppedGroup(makeCounter(2), 3, "crash")
    for (let index = 1; index <= 50; index++) {
      group.call(1, "add", { by: 1 }, { index, ackedBelow: index })
      group.pass(({ to }) => to !== 3)
    }
    expect(group.clientReplies.filter(({ from }) => from === 1)).toHaveLength(50)
    for (let times = 0; times < 60; times++) group.pass()
    expect(group.sizes(3)["sent"]).toBe(0)
  })

  it("serves other calls while a handler's Effect never completes", () => {
    const works = makeProtocol("w", {
      slow: ["rpc", () => ({ effect: () => [] })],
      fast: ["rpc", ({ reply }) => reply({})]
    })
    const group = new SteppedGroup(works, 3, "crash")
    group.call(1, "slow", {})
    for (let index = 2; index <= 50; index++) group.call(1, "fast", {}, { index })
    expect(group.clientReplies.filter(({ code }) => code === undefined)).toHaveLength(49)
  })
})
