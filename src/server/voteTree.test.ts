import { describe, expect, it } from "vitest"
import { bracha, makeProtocol } from "../../test/support/engines.ts"
import { SteppedGroup } from "../../test/support/steppedGroup.ts"

const NODES = 16
const PHASES = 2
const text = { text: "a" }

/** Runs a broadcast, and returns how many phase messages passed. */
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

describe("votes that go through others", () => {
  it("are n² messages if all tell all, and a few for each node otherwise", () => {
    expect(countMessages(0)).toBe(ALL_TO_ALL)
    // To the parent, to the children, and late votes at the next tick.
    expect(countMessages(NODES)).toBeLessThan(PHASES * 6 * NODES)
    expect(countMessages(4)).toBeLessThan(PHASES * 6 * NODES)
  })

  it("go straight to all where a Byzantine node could invent them", () => {
    expect(countMessages(NODES, "byzantine")).toBe(ALL_TO_ALL)
  })

  it.each([5, 2])("arrive although a node on the way hangs, with a fan-out of %i", (voteFanOut) => {
    for (const hanging of [1, 2, 3, 4, 5]) {
      const group = new SteppedGroup(bracha, 5, "crash", { voteFanOut })
      group.callAll("broadcast", text)
      group.later(2_500, ({ from }) => from !== hanging)
      for (const id of group.ids) if (id !== hanging) expect(group.ended(id)).toEqual([1])
      // It gets what it has missed.
      group.later(1_000)
      expect(group.ended(hanging)).toEqual([1])
      for (const id of group.ids) expect(group.sizes(id)["sent"]).toBe(0)
    }
  })

  it("arrive although the node that had them has started again", () => {
    for (const lost of [1, 2, 3, 4, 5]) {
      const group = new SteppedGroup(bracha, 5, "crash", { voteFanOut: 5 })
      group.callAll("broadcast", text)
      // The first votes arrive, and nothing that their receiver sends.
      group.pass(({ from, to }) => to === lost && from !== lost)
      group.restart(lost)
      for (const id of group.ids) if (id !== lost) group.link(id, lost)
      group.later(1_000)
      for (const id of group.ids) expect(group.ended(id)).toEqual([1])
    }
  })

  it("reach a node that was away, from their authors", () => {
    const group = new SteppedGroup(bracha, 5, "crash", { voteFanOut: 5 })
    group.away(5)
    for (let index = 1; index <= 20; index++) {
      for (const id of [1, 2, 3, 4]) group.call(id, "broadcast", text, { index, ackedBelow: index })
      group.later(100)
    }
    for (const id of [1, 2, 3, 4]) expect(group.sizes(id)["sent"]).toBeGreaterThan(0)
    group.back(5)
    group.later(1_000)
    expect(group.ended(5)).toEqual(group.ended(1))
    for (const id of group.ids) expect(group.sizes(id)["sent"]).toBe(0)
  })

  it("reach nobody else if their author has named their receivers", () => {
    const told = makeProtocol("told", {
      tell: ["multiparty", ({ message, forward }) => forward.vote(message, { to: 1 })],
      vote: [
        "phase",
        {
          agreed: ({ votes, reply }) => reply(votes.value)
        }
      ]
    })
    for (const client of [1, 2, 3, 4, 5]) {
      const group = new SteppedGroup(told, 5, "crash", { voteFanOut: 5 })
      group.callAll("tell", text, { client })
      group.later(1_000)
      expect(group.ids.map((id) => group.ended(id).length)).toEqual([1, 0, 0, 0, 0])
    }
  })
})
