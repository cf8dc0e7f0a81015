/**
 * P3: A message that arrives before its call or phase is still processed. A node buffers early
 * votes up to the sender's quota, and requests retransmission of the rest.
 */
import { describe, expect, it } from "vitest"
import { bracha } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

const text = { text: "a" }
const upTo = (last: number) => Array.from({ length: last }, (_, i) => i + 1)
const phases = (group: SteppedGroup, id: number) => group.sent(id).map(({ phase }) => phase)

describe("P3: early messages", () => {
  it("counts votes that arrive before their call", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    group.send(2, 1, "echo", text)
    group.call(1, "broadcast", text)
    expect(phases(group, 1)).toEqual(["echo"])
    group.send(3, 1, "echo", text)
    // The node's own echo, the early echo and the latest echo form a quorum.
    expect(phases(group, 1)).toEqual(["echo", "ready"])
  })

  it("counts votes for a later phase that arrive before an earlier phase", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    for (const peer of [2, 3, 4]) group.send(peer, 1, "ready", text)
    // Without any echo, the node sends a ready after two readies and delivers after three.
    expect(phases(group, 1)).toEqual(["ready"])
    expect(group.ended(1)).toEqual([1])
  })

  it("buffers votes for an unknown session, in any order", () => {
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

  it("recovers votes that exceeded their sender's quota through retransmission", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", small)
    for (const index of upTo(8))
      for (const id of [2, 3, 4]) group.call(id, "broadcast", text, { index })
    // Node 2 sends twice its quota: two messages for each of eight calls.
    group.pass(({ from, to }) => to !== 1 || from === 2)
    expect(group.counts(1)["early_dropped"]).toBeGreaterThan(0)
    expect(group.sizes(1)["earlyVotes"]).toBeLessThanOrEqual(8)
    group.pass()
    group.pass()
    expect(group.ended(1)).toEqual(upTo(8))
  })

  it("limits votes for calls that never arrive to their sender's quota", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", small)
    for (const index of upTo(1_000)) group.send(2, 1, "echo", text, { client: 9, index })
    group.callAll("broadcast", text)
    group.pass()
    expect(group.sizes(1)["earlyVotes"]).toBeLessThanOrEqual(8)
    expect(group.ended(1)).toEqual([1])
  })
})
