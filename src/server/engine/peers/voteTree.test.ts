import { describe, expect, it } from "vitest"
import { bracha, makeProtocol } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

const NODES = 16
const PHASES = 2
const text = { text: "a" }

/** Runs a broadcast and returns the number of phase messages that were delivered. */
const countMessages = (voteFanOut: number, faults: "crash" | "byzantine" = "crash"): number => {
  const group = new SteppedGroup(bracha, NODES, faults, { voteFanOut })
  let messages = 0
  group.callAll("broadcast", text)
  group.pass(({ phase }) => {
    if (phase !== undefined) messages++
    return true
  })
  for (const id of group.ids) expect(group.ended(id)).toEqual([1])
  return messages
}
const ALL_TO_ALL = PHASES * NODES * (NODES - 1)

describe("the vote tree", () => {
  it("reduces the number of messages from quadratic to a few per node", () => {
    expect(countMessages(0)).toBe(ALL_TO_ALL)
    // Votes travel to the parent and to the children, and late votes follow at the next tick.
    expect(countMessages(NODES)).toBeLessThan(PHASES * 6 * NODES)
    expect(countMessages(4)).toBeLessThan(PHASES * 6 * NODES)
  })

  it("is bypassed in Byzantine mode, where a relay could forge votes", () => {
    expect(countMessages(NODES, "byzantine")).toBe(ALL_TO_ALL)
  })

  it.each([5, 2])("delivers votes despite a hanging relay, with fan-out %i", (voteFanOut) => {
    for (const hanging of [1, 2, 3, 4, 5]) {
      const group = new SteppedGroup(bracha, 5, "crash", { voteFanOut })
      group.callAll("broadcast", text)
      group.later(2_500, ({ from }) => from !== hanging)
      for (const id of group.ids) if (id !== hanging) expect(group.ended(id)).toEqual([1])
      // Once it resumes, the node receives the votes that it missed.
      group.later(1_000)
      expect(group.ended(hanging)).toEqual([1])
      for (const id of group.ids) expect(group.sizes(id)["sent"]).toBe(0)
    }
  })

  it("delivers votes even if a relay restarts before forwarding them", () => {
    for (const lost of [1, 2, 3, 4, 5]) {
      const group = new SteppedGroup(bracha, 5, "crash", { voteFanOut: 5 })
      group.callAll("broadcast", text)
      // Deliver the first votes to the node, but nothing that it sends.
      group.pass(({ from, to }) => to === lost && from !== lost)
      group.restart(lost)
      for (const id of group.ids) if (id !== lost) group.link(id, lost)
      group.later(1_000)
      for (const id of group.ids) expect(group.ended(id)).toEqual([1])
    }
  })

  it("lets authors retransmit their votes to a node that was unreachable", () => {
    const group = new SteppedGroup(bracha, 5, "crash", { voteFanOut: 5 })
    group.isolate(5)
    for (let index = 1; index <= 20; index++) {
      for (const id of [1, 2, 3, 4]) group.call(id, "broadcast", text, { index, ackedBelow: index })
      group.later(100)
    }
    for (const id of [1, 2, 3, 4]) expect(group.sizes(id)["sent"]).toBeGreaterThan(0)
    group.reconnect(5)
    group.later(1_000)
    expect(group.ended(5)).toEqual(group.ended(1))
    for (const id of group.ids) expect(group.sizes(id)["sent"]).toBe(0)
  })

  it("does not relay a vote beyond its explicit recipients", () => {
    const targeted = makeProtocol("told", {
      tell: ["multiparty", ({ message, forward }) => forward.vote(message, { to: 1 })],
      vote: [
        "phase",
        {
          agreed: ({ votes, reply }) => reply(votes.value)
        }
      ]
    })
    for (const client of [1, 2, 3, 4, 5]) {
      const group = new SteppedGroup(targeted, 5, "crash", { voteFanOut: 5 })
      group.callAll("tell", text, { client })
      group.later(1_000)
      expect(group.ids.map((id) => group.ended(id).length)).toEqual([1, 0, 0, 0, 0])
    }
  })
})
