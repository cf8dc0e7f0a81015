/**
 * P6: Messages between two members arrive in FIFO order. For phase messages, this also holds across
 * reconnects. A gap is always preceded by a notice that the messages were truncated.
 */
import { describe, expect, it } from "vitest"
import { Prng } from "../../../src/base/prng.ts"
import { bracha } from "../../support/stepped/jsonProtocol.ts"
import { type InFlightMessage, SteppedGroup } from "../../support/stepped/steppedGroup.ts"

/** Asserts that each link delivers phase messages in the order in which they were sent. */
class Order {
  private readonly group: SteppedGroup
  /** For each link, the position of its latest message in the sender's sent messages. */
  private readonly last = new Map<string, number>()
  /** The number of new links that resumed partway through the sender's messages. */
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
    // A new link may resume at any message.
    if (last !== undefined) expect(at, `${name} over ${link}`).toBe(last + 1)
    else if (at > 0) this.again++
    this.last.set(link, at)
  }

  cut(node: number): void {
    for (const link of this.last.keys())
      if (link.startsWith(`${node}>`) || link.endsWith(`>${node}`)) this.last.delete(link)
  }
}

describe("P6: FIFO order", () => {
  it("delivers messages in the order in which they were sent, across reconnects", () => {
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
        else group.isolate(node)
        group.reconnect(node)
      }
      pass(1000)
      pass(1000)
      for (const id of group.ids) expect(group.ended(id)).toHaveLength(20)
      expect(order.again).toBeGreaterThan(12)
    }
  })
})
