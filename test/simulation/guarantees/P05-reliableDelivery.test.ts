/**
 * P5: A correct node's message reaches every correct node, provided that links eventually
 * reconnect. A node may truncate its sent log after enough members have received the messages, in
 * which case it notifies the lagging peer.
 */
import { describe, expect, it } from "vitest"
import { makeCounter } from "../../support/protocols/counter.ts"
import { bracha } from "../../support/stepped/jsonProtocol.ts"
import { type InFlightMessage, SteppedGroup } from "../../support/stepped/steppedGroup.ts"

const text = { text: "a" }
/** Identifies call `index` from a client that has acknowledged all earlier replies. */
const last = (index: number) => ({ index, ackedBelow: index })

describe("P5: a dropped message is retransmitted", () => {
  /**
   * Nodes 2 and 3 send node 4 their messages for slots 1 to 4 before it can decide any slot. With a
   * window of two, node 4 drops half of the messages and cannot continue without them.
   */
  const lagging = (limits = {}) => {
    const group = new SteppedGroup(makeCounter(2), 4, "byzantine", limits)
    for (const by of [1, 2, 3, 4]) {
      group.call(1, "add", { by }, { index: by })
      group.pass(({ to }) => to !== 4)
    }
    group.pass(({ from, to }) => to !== 4 || from !== 1)
    expect(group.counts(4)["above_window"]).toBeGreaterThan(0)
    return group
  }

  it("when the link fails before the author learns of the drop", () => {
    const group = lagging()
    const isControlFromNode4 = ({ from, phase }: InFlightMessage) =>
      from === 4 && phase === undefined
    group.pass((message) => !isControlFromNode4(message))
    for (const id of [2, 3]) group.cut(id, 4)
    for (const id of [2, 3]) group.link(id, 4)
    group.pass()
    expect(group.decided(4).map(({ index }) => index)).toEqual([1, 2, 3, 4])
  })

  it("when the missing messages exceed the in-flight limit", () => {
    const group = lagging({ peerInFlightBytesMax: 20 })
    group.pass()
    group.pass()
    expect(group.decided(4).map(({ index }) => index)).toEqual([1, 2, 3, 4])
  })

  const tight = { windowCalls: 4, earlyVotesMax: 4 }

  it("when the author's quota is full of obsolete votes", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", tight)
    // These calls reach only node 1, which keeps them open in case they were decided.
    for (let index = 1; index <= 20; index++) {
      group.call(1, "broadcast", text, last(index))
      group.pass()
    }
    for (const index of [40, 44]) group.callAll("broadcast", text, last(index))
    for (let times = 0; times < 3; times++) group.pass()
    for (const id of group.ids) expect(group.ended(id)).toEqual([40, 44])
    expect(group.sizes(1)).toMatchObject({ instances: 20 })
  })

  it("when the receiver is the last node to see the client's acknowledgment", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", tight)
    group.call(4, "broadcast", text)
    // The other nodes know that all earlier calls are done. Call 9 is above node 4's window.
    for (const id of [1, 2, 3]) group.call(id, "broadcast", text, last(9))
    group.pass(({ to }) => to !== 4)
    group.pass(({ from, to }) => to !== 4 || from !== 1)
    group.call(4, "broadcast", text, last(9))
    group.pass()
    expect(group.ended(4)).toContain(9)
  })

  it("when every quota is full of votes for calls that reached only their author", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", tight)
    group.isolate(4)
    for (const id of [1, 2, 3]) group.call(id, "broadcast", text)
    group.pass()
    // Each of these calls reaches one node and never finishes. Node 4 keeps their newest votes.
    for (const id of [1, 2, 3])
      for (let i = 0; i < 8; i++) group.call(id, "broadcast", text, { client: 10 * id + i })
    group.reconnect(4)
    group.pass()
    expect(group.counts(4)["early_dropped"]).toBeGreaterThan(0)
    expect(group.ended(4)).toEqual([1])
  })

  it("when the receiver has missed more calls than peerUnfinishedMax", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", { peerUnfinishedMax: 3 })
    group.isolate(4)
    for (let index = 1; index <= 9; index++) {
      for (const id of [1, 2, 3]) group.call(id, "broadcast", text, { index })
      group.pass()
    }
    // Node 4 can track only three unfinished messages per peer.
    group.reconnect(4)
    for (let times = 0; times < 9; times++) group.pass()
    expect(group.ended(4)).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9])
    for (const id of [1, 2, 3]) expect(group.sizes(id)["sent"]).toBe(0)
  })
})

describe("P5: reconnection", () => {
  it("retransmits lost messages over the next link", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    group.callAll("broadcast", text)
    group.isolate(4)
    group.pass()
    group.reconnect(4)
    group.pass()
    expect(group.ended(4)).toEqual([1])
  })

  it.each([
    ["delivers every message, regardless of when the link breaks", false],
    ["retransmits all unfinished messages to a restarted node", true]
  ])("%s", (_, restarts) => {
    for (let at = 0; at < 40; at++) {
      const group = new SteppedGroup(bracha, 4, "byzantine")
      group.callAll("broadcast", text)
      let passed = 0
      group.pass(({ from, to }) => (from !== 1 && to !== 1) || passed++ < at)
      if (restarts) group.restart(1)
      else group.isolate(1)
      group.pass()
      group.reconnect(1)
      group.pass()
      expect(group.ids.map((id) => group.ended(id))).toEqual([[1], [1], [1], [1]])
    }
  })
})
