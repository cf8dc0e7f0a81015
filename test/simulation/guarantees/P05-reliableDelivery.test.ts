/**
 * P5: A message of a correct node reaches every correct node as long as links come back. A node may
 * truncate its sent log after enough members have received it. Then it notifies the lagging peer.
 */
import { describe, expect, it } from "vitest"
import { makeCounter } from "../../support/counter.ts"
import { bracha } from "../../support/engines.ts"
import { type InFlightMessage, SteppedGroup } from "../../support/steppedGroup.ts"

const text = { text: "a" }
/** The client makes this call, and has the answers to all before it. */
const last = (index: number) => ({ index, ackedBelow: index })

describe("P5: a message that a node dropped is retransmitted", () => {
  /**
   * Nodes 2 and 3 send node 4 messages of slots 1 to 4 before it can decide any. Node 4 has a
   * window of two, drops half of them, and decides nothing more without that half.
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

  it("also when the link broke before the author heard that it was dropped", () => {
    const group = lagging()
    const isNews = ({ from, phase }: InFlightMessage) => from === 4 && phase === undefined
    group.pass((message) => !isNews(message))
    for (const id of [2, 3]) group.cut(id, 4)
    for (const id of [2, 3]) group.link(id, 4)
    group.pass()
    expect(group.decided(4).map(({ index }) => index)).toEqual([1, 2, 3, 4])
  })

  it("also when more is missing than may be in flight at once", () => {
    const group = lagging({ peerInFlightBytesMax: 20 })
    group.pass()
    group.pass()
    expect(group.decided(4).map(({ index }) => index)).toEqual([1, 2, 3, 4])
  })

  const tight = { windowCalls: 4, earlyVotesMax: 4 }

  it("also when its author's share is full of votes that nobody needs any more", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", tight)
    // Calls that reach node 1 alone are lost when their client goes on.
    for (let index = 1; index <= 20; index++) {
      group.call(1, "broadcast", text, last(index))
      group.pass()
    }
    for (const index of [40, 44]) group.callAll("broadcast", text, last(index))
    for (let times = 0; times < 3; times++) group.pass()
    for (const id of group.ids) {
      expect(group.ended(id).slice(-2)).toEqual([40, 44])
      expect(group.sizes(id)).toMatchObject({ earlyVotes: 0, sent: 0 })
    }
  })

  it("also when this node is the last to get the client's acknowledgement", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", tight)
    group.call(4, "broadcast", text)
    // The others have the answers to all earlier calls. Node 4 has no room for call 9 yet.
    for (const id of [1, 2, 3]) group.call(id, "broadcast", text, last(9))
    group.pass(({ to }) => to !== 4)
    group.pass(({ from, to }) => to !== 4 || from !== 1)
    group.call(4, "broadcast", text, last(9))
    group.pass()
    expect(group.ended(4)).toContain(9)
  })

  it("also when each share is full of votes for calls that reached only their author", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", tight)
    group.away(4)
    for (const id of [1, 2, 3]) group.call(id, "broadcast", text)
    group.pass()
    // These calls reach one node only, and never finish. Node 4 keeps the newest votes for them.
    for (const id of [1, 2, 3])
      for (let i = 0; i < 8; i++) group.call(id, "broadcast", text, { client: 10 * id + i })
    group.back(4)
    group.pass()
    expect(group.counts(4)["early_dropped"]).toBeGreaterThan(0)
    expect(group.ended(4)).toEqual([1])
  })

  it("also after many calls that nobody finished here", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", { peerUnfinishedMax: 3 })
    group.away(4)
    for (let index = 1; index <= 9; index++) {
      for (const id of [1, 2, 3]) group.call(id, "broadcast", text, { index })
      group.pass()
    }
    // Node 4 has room to remember three messages of each of the others.
    group.back(4)
    for (let times = 0; times < 9; times++) group.pass()
    expect(group.ended(4)).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9])
    for (const id of [1, 2, 3]) expect(group.sizes(id)["sent"]).toBe(0)
  })
})

describe("P5: links come back", () => {
  it("messages that a broken link lost were sent again over the next one", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    group.callAll("broadcast", text)
    group.away(4)
    group.pass()
    group.back(4)
    group.pass()
    expect(group.ended(4)).toEqual([1])
  })

  it.each([
    ["no message is missing in the end, wherever the link breaks", false],
    ["a restarted node gets all messages again that it had not finished with", true]
  ])("%s", (_, restarts) => {
    for (let at = 0; at < 40; at++) {
      const group = new SteppedGroup(bracha, 4, "byzantine")
      group.callAll("broadcast", text)
      let passed = 0
      group.pass(({ from, to }) => (from !== 1 && to !== 1) || passed++ < at)
      if (restarts) group.restart(1)
      else group.away(1)
      group.pass()
      group.back(1)
      group.pass()
      expect(group.ids.map((id) => group.ended(id))).toEqual([[1], [1], [1], [1]])
    }
  })
})
