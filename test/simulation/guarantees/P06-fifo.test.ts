/**
 * P6: Messages between two members of a group arrive in order, phase messages also across
 * reconnects. Before a gap the receiver gets a notice that messages are truncated.
 */
import { describe, expect, it } from "vitest"
import { Prng } from "../../../src/base/prng.ts"
import { bracha } from "../../support/engines.ts"
import { type InFlightMessage, SteppedGroup } from "../../support/steppedGroup.ts"

/** Checks the order of all messages that pass, from link to link. */
class Order {
  private readonly group: SteppedGroup
  /** Where the last message of each link stands among those that its sender has sent. */
  private readonly last = new Map<string, number>()
  /** Messages that passed again, because a link broke. */
  again = 0

  constructor(group: SteppedGroup) {
    this.group = group
  }

  passed({ from, to, ...sent }: InFlightMessage): void {
    if (sent.phase === undefined) return
    const link = `${from}>${to}`
    const name = JSON.stringify(sent)
    const at = this.group.sent(from).findIndex((it) => JSON.stringify(it) === name)
    const last = this.last.get(link)
    // A new link begins with any of the messages.
    if (last !== undefined) expect(at, `${name} over ${link}`).toBe(last + 1)
    else if (at > 0) this.again++
    this.last.set(link, at)
  }

  cut(node: number): void {
    for (const link of this.last.keys())
      if (link.startsWith(`${node}>`) || link.endsWith(`>${node}`)) this.last.delete(link)
  }
}

describe("P6", () => {
  it("messages come in the order in which they were sent, also over new links", () => {
    for (let seed = 1; seed <= 12; seed++) {
      const random = new Prng(seed)
      const group = new SteppedGroup(bracha, 4, "byzantine")
      const order = new Order(group)
      const pass = (share: number): void =>
        group.pass((message) => {
          if (random.below(1000) >= share) return false
          order.passed(message)
          return true
        })
      for (let index = 1; index <= 20; index++) {
        group.callAll("broadcast", { text: "a" }, { index })
        pass(random.below(1000))
        if (!random.chance(750)) continue
        const node = 1 + random.below(4)
        order.cut(node)
        if (random.chance(300)) group.restart(node)
        else group.away(node)
        group.back(node)
      }
      pass(1000)
      pass(1000)
      for (const id of group.ids) expect(group.ended(id)).toHaveLength(20)
      expect(order.again).toBeGreaterThan(12)
    }
  })
})
