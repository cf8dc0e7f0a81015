/**
 * A client has its reply to call 1 from other nodes, acknowledges it and goes on. Totality still
 * holds for the node that learns of call 1 last.
 */
import { describe, expect, it } from "vitest"
import { bracha } from "../../support/engines.ts"
import { SteppedGroup } from "../../support/steppedGroup.ts"

const LATE = 4
const text = { text: "a" }
const last = (index: number) => ({ index, ackedBelow: index })

/** All nodes but node 4 answer call 1. Node 4 then gets `more` later calls first. */
const late = (more: number, limits = {}): SteppedGroup => {
  const group = new SteppedGroup(bracha, 4, "byzantine", limits)
  for (const id of [1, 2, 3]) group.call(id, "broadcast", text)
  group.pass(({ to }) => to !== LATE)
  expect(group.answers()).toEqual([1, 2, 3].map((id) => `${id}: {"text":"a"}`))
  for (let index = 2; index < 2 + more; index++) {
    group.callAll("broadcast", text, last(index))
    group.pass(({ to }) => to !== LATE)
  }
  return group
}
const upTo = (last: number) => Array.from({ length: last }, (_, i) => i + 1)

describe("late first call", () => {
  it.each([1, 5, 40])("the last node to see it still delivers it, after %d later calls", (more) => {
    const group = late(more)
    expect(group.ended(LATE)).toEqual([])
    group.pass()
    for (const id of group.ids) expect(group.ended(id)).toEqual(upTo(1 + more))
    // The client's own late attempt is refused, and runs nothing.
    group.forgetAnswers()
    group.call(LATE, "broadcast", text)
    expect(group.answers()).toEqual(["4: already_acknowledged"])
  })

  it("the node delivers it after a restart", () => {
    const group = late(1)
    group.restart(LATE)
    group.back(LATE)
    group.pass()
    expect(group.ended(LATE)).toEqual([1, 2])
  })

  it("the node delivers it after a restart from a checkpoint", () => {
    const group = late(1)
    // Two echoes and one ready: not enough for anything.
    group.pass(({ from, to }) => to !== LATE || from === 1)
    group.compact(LATE)
    group.restart(LATE)
    group.back(LATE)
    group.pass()
    expect(group.ended(LATE)).toEqual([1, 2])
  })

  it("the node delivers it where only peers tell it the acknowledgement", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    for (const index of [2, 1])
      for (const peer of [1, 2, 3]) group.send(peer, LATE, "ready", text, { index, ackedBelow: 2 })
    expect(group.ended(LATE)).toEqual([1, 2])
  })

  it("beyond a window of such calls the lowest are lost, and counted", () => {
    const group = late(12, { windowCalls: 8 })
    group.pass()
    // The client has acknowledged 12 calls. The node still waits for 8 of them.
    expect(group.ended(LATE)).toEqual(upTo(13).slice(4))
    expect(group.counts(LATE)["lost"]).toBe(4)
    expect(group.reports(LATE)).not.toEqual([])
  })

  it("each lost call is counted where the client jumps far ahead", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", { windowCalls: 8 })
    group.call(LATE, "broadcast", text)
    group.call(LATE, "broadcast", text, last(40))
    expect(group.counts(LATE)["lost"]).toBe(39 - 8)
  })
})
