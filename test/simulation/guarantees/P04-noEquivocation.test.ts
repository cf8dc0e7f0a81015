/**
 * P4: A node sends at most one value per lane, index, phase and round, also after restarts. A node
 * that lost its memory sends nothing in instances in which it may have sent messages before.
 */
import { describe, expect, it } from "vitest"
import { makeCounter } from "../../support/counter.ts"
import { bracha, makeProtocol } from "../../support/engines.ts"
import { SteppedGroup } from "../../support/steppedGroup.ts"

/** Returns the number of messages of a node. Two values for one purpose fail the test. */
const checkValues = (group: SteppedGroup, id: number): number => {
  const sent = new Map<string, unknown>()
  for (const { message, ...purpose } of group.sent(id)) {
    const name = JSON.stringify(purpose)
    if (sent.has(name)) expect(message, name).toEqual(sent.get(name))
    sent.set(name, message)
  }
  return sent.size
}

describe("P4", () => {
  it("a second value is counted, and not sent", () => {
    const fickle = makeProtocol("rb", {
      broadcast: ["multiparty", ({ message, forward }) => forward.echo(message)],
      echo: ["phase", ({ forward }) => forward.echo({ text: "other" })]
    })
    const group = new SteppedGroup(fickle, 3, "crash")
    group.call(1, "broadcast", { text: "a" })
    expect(group.sent(1).map(({ message }) => message)).toEqual([{ text: "a" }])
    expect(group.counts(1)).toMatchObject({ other_value: 1 })
  })

  it("a node sends no other value after a restart, whatever a crash left of its log", () => {
    const whole = new SteppedGroup(bracha, 4, "byzantine")
    whole.callAll("broadcast", { text: "a" })
    whole.pass()
    const disk = whole.disk(1)
    for (let writes = 0; writes <= disk.length; writes++) {
      const group = new SteppedGroup(bracha, 4, "byzantine")
      group.restart(1, disk.slice(0, writes))
      // Now a client and two peers send it other values.
      group.call(1, "broadcast", { text: "other" })
      for (const peer of [2, 3]) group.send(peer, 1, "echo", { text: "other" })
      expect(checkValues(group, 1)).toBeGreaterThan(0)
    }
  })

  it("the same in a lane of the protocol, for every prefix of every node's log", () => {
    const whole = new SteppedGroup(makeCounter(4), 3, "crash")
    for (const by of [1, 2, 3]) {
      whole.call(1, "add", { by }, { index: by })
      whole.pass()
    }
    for (const id of whole.ids) {
      const disk = whole.disk(id)
      for (let writes = 0; writes <= disk.length; writes++) {
        const group = new SteppedGroup(makeCounter(4), 3, "crash")
        group.restart(id, disk.slice(0, writes))
        group.back(id)
        group.call(id, "add", { by: 9 }, { client: 2 })
        group.pass()
        checkValues(group, id)
      }
    }
  })

  it("a restarted node sends the same messages again, in the same order", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    group.callAll("broadcast", { text: "a" })
    // Node 4 receives nothing, so that node 1 has to send everything again.
    group.pass(({ to }) => to !== 4)
    const before = group.sent(1)
    group.restart(1)
    group.back(1)
    const again: Array<unknown> = []
    group.pass(({ from, to, ...sent }) => {
      if (from === 1 && to === 4 && sent.phase !== undefined) again.push(sent)
      return true
    })
    expect(again).toEqual(before)
  })

  it("a node without a log takes no part in sessions from before its restart", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    group.forget(1)
    group.call(1, "broadcast", { text: "a" })
    for (const peer of [2, 3, 4]) group.send(peer, 1, "echo", { text: "a" })
    expect(group.sent(1)).toEqual([])
    expect(group.answers()).toEqual(["1: session_expired"])
  })
})
