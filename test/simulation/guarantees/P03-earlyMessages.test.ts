/**
 * P3: Messages that arrive before their call or phase are used later. A node buffers them within
 * the sender's share, and requests the others again.
 */
import { describe, expect, it } from "vitest"
import { bracha } from "../../support/engines.ts"
import { SteppedGroup } from "../../support/steppedGroup.ts"

const text = { text: "a" }
const upTo = (last: number) => Array.from({ length: last }, (_, i) => i + 1)
const phases = (group: SteppedGroup, id: number) => group.sent(id).map(({ phase }) => phase)

describe("P3", () => {
  it("votes that arrive before their call count", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    group.send(2, 1, "echo", text)
    group.call(1, "broadcast", text)
    expect(phases(group, 1)).toEqual(["echo"])
    group.send(3, 1, "echo", text)
    // Node 1 has its own echo, the early one and one in time: three of four.
    expect(phases(group, 1)).toEqual(["echo", "ready"])
  })

  it("votes of a later phase that arrive before those of an earlier one count", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    for (const peer of [2, 3, 4]) group.send(peer, 1, "ready", text)
    // No echo ever came: after two readies it sends ready, after three it delivers.
    expect(phases(group, 1)).toEqual(["ready"])
    expect(group.ended(1)).toEqual([1])
  })

  it("votes of an unknown session are buffered, in any order", () => {
    for (const order of [
      [2, 3, 4],
      [4, 3, 2]
    ]) {
      const group = new SteppedGroup(bracha, 4, "byzantine")
      for (const id of [2, 3, 4]) group.call(id, "broadcast", text)
      group.pass(({ to }) => to !== 1)
      for (const peer of order) group.pass(({ from, to }) => to !== 1 || from === peer)
      group.pass()
      expect(group.ended(1)).toEqual([1])
    }
  })

  const small = { windowCalls: 8, earlyVotesMax: 8 }

  it("votes above their sender's share are retransmitted, and those of others are kept", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", small)
    for (const index of upTo(8))
      for (const id of [2, 3, 4]) group.call(id, "broadcast", text, { index })
    // Node 2 fills its share twice over: two messages in each of eight calls.
    group.pass(({ from, to }) => to !== 1 || from === 2)
    expect(group.counts(1)["early_dropped"]).toBeGreaterThan(0)
    expect(group.sizes(1)["earlyVotes"]).toBeLessThanOrEqual(8)
    group.pass()
    group.pass()
    expect(group.ended(1)).toEqual(upTo(8))
  })

  it("votes for calls that never come fill only their sender's share", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", small)
    for (const index of upTo(1_000)) group.send(2, 1, "echo", text, { client: 9, index })
    group.callAll("broadcast", text)
    group.pass()
    expect(group.sizes(1)["earlyVotes"]).toBeLessThanOrEqual(8)
    expect(group.ended(1)).toEqual([1])
  })
})
