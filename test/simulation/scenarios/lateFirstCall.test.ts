/**
 * A client receives its result for call 1 from the other nodes, acknowledges it and moves on.
 * Totality must still hold for the node that learns about call 1 last.
 */
import { describe, expect, it } from "vitest"
import { bracha } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

const LATE = 4
const text = { text: "a" }
const last = (index: number) => ({ index, ackedBelow: index })

/** Nodes 1 to 3 finish call 1. Node 4 sees `more` later requests before any vote arrives. */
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

describe("a node that learns of an acknowledged call late", () => {
  it.each([1, 5, 40])("still delivers it after %d later calls", (more) => {
    const group = late(more)
    expect(group.ended(LATE)).toEqual([])
    group.pass()
    for (const id of group.ids) expect(group.ended(id)).toEqual(upTo(1 + more))
    // A delayed attempt from the client is rejected without executing.
    group.forgetAnswers()
    group.call(LATE, "broadcast", text)
    expect(group.answers()).toEqual(["4: already_acknowledged"])
  })

  it("delivers it after a restart", () => {
    const group = late(1)
    group.restart(LATE)
    group.reconnect(LATE)
    group.pass()
    expect(group.ended(LATE)).toEqual([1, 2])
  })

  it("delivers it after a restart from a checkpoint", () => {
    const group = late(1)
    // Node 1's messages alone do not complete any quorum.
    group.pass(({ from, to }) => to !== LATE || from === 1)
    group.compact(LATE)
    group.restart(LATE)
    group.reconnect(LATE)
    group.pass()
    expect(group.ended(LATE)).toEqual([1, 2])
  })

  it("delivers it if the acknowledgment arrives only through peers", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    for (const index of [2, 1])
      for (const peer of [1, 2, 3]) group.send(peer, LATE, "ready", text, { index, ackedBelow: 2 })
    expect(group.ended(LATE)).toEqual([1, 2])
  })

  it("delivers such calls however many windows they fill", () => {
    const group = late(30, { windowCalls: 8 })
    group.pass()
    expect(group.ended(LATE)).toEqual(upTo(31))
    expect(group.reports(LATE)).toEqual([])
  })

  it("delivers it after the client has jumped far ahead", () => {
    const group = late(0, { windowCalls: 8 })
    group.call(LATE, "broadcast", text, last(2 ** 40))
    group.pass()
    expect(group.ended(LATE)).toEqual([1])
  })
})
