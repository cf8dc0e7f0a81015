/**
 * P4: A node sends at most one value per lane, index, phase and round, even across restarts. A node
 * that lost its state sends nothing in instances in which it may already have voted.
 */
import { describe, expect, it } from "vitest"
import { makeCounter } from "../../support/protocols/counter.ts"
import { bracha, makeProtocol } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

/** Asserts that a node never equivocated, and returns its number of distinct messages. */
const checkValues = (group: SteppedGroup, id: number): number => {
  const sent = new Map<string, unknown>()
  for (const { message, ...purpose } of group.sent(id)) {
    const name = JSON.stringify(purpose)
    if (sent.has(name)) expect(message, name).toEqual(sent.get(name))
    sent.set(name, message)
  }
  return sent.size
}

describe("P4: no equivocation", () => {
  it("suppresses and counts a second value from a handler", () => {
    const fickle = makeProtocol("rb", {
      broadcast: ["multiparty", ({ message, forward }) => forward.echo(message)],
      echo: ["phase", ({ forward }) => forward.echo({ text: "other" })]
    })
    const group = new SteppedGroup(fickle, 3, "crash")
    group.call(1, "broadcast", { text: "a" })
    expect(group.sent(1).map(({ message }) => message)).toEqual([{ text: "a" }])
    expect(group.counts(1)).toMatchObject({ other_value: 1 })
  })

  it("sends no conflicting value after restarting from any WAL prefix", () => {
    const whole = new SteppedGroup(bracha, 4, "byzantine")
    whole.callAll("broadcast", { text: "a" })
    whole.pass()
    const disk = whole.disk(1)
    for (let writes = 0; writes <= disk.length; writes++) {
      const group = new SteppedGroup(bracha, 4, "byzantine")
      group.restart(1, disk.slice(0, writes))
      // After the restart, a client and two peers send a different value.
      group.call(1, "broadcast", { text: "other" })
      for (const peer of [2, 3]) group.send(peer, 1, "echo", { text: "other" })
      expect(checkValues(group, 1)).toBeGreaterThan(0)
    }
  })

  it("sends no conflicting value in a protocol lane, for any WAL prefix of any node", () => {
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
        group.reconnect(id)
        group.call(id, "add", { by: 9 }, { client: 2 })
        group.pass()
        checkValues(group, id)
      }
    }
  })

  it("retransmits the same messages in the same order after a restart", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    group.callAll("broadcast", { text: "a" })
    // Node 4 receives nothing, so node 1 must retransmit everything.
    group.pass(({ to }) => to !== 4)
    const before = group.sent(1)
    group.restart(1)
    group.reconnect(1)
    const again: Array<unknown> = []
    group.pass(({ from, to, ...sent }) => {
      if (from === 1 && to === 4 && sent.phase !== undefined) again.push(sent)
      return true
    })
    expect(again).toEqual(before)
  })

  it("does not take part in earlier sessions after restarting without a WAL", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    group.forget(1)
    group.call(1, "broadcast", { text: "a" })
    for (const peer of [2, 3, 4]) group.send(peer, 1, "echo", { text: "a" })
    expect(group.sent(1)).toEqual([])
    expect(group.answers()).toEqual(["1: session_expired"])
  })
})
