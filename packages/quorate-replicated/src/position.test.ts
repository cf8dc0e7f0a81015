import { describe, expect, it } from "vitest"
import { FakeConsensus } from "../test/support/fakeConsensus.ts"
import { replicated } from "./index.ts"
import { FIRST_POSITION } from "./position.ts"

const shop = replicated({
  name: "shop",
  state: () => ({ orders: 0 }),
  commands: { order: (state) => ++state.orders }
})
type Group = FakeConsensus<{ orders: number }>

/** Places orders, and returns the position after the last order. */
const order = async (group: Group, count: number): Promise<string> => {
  for (let i = 0; i < count; i++) await group.call(1, "order", undefined)
  return group.replica(1).instance.position
}
const eventAfter = async (group: Group, position: string) =>
  (await group.replica(2).instance.changes(position).next()).value!

describe("the change feed", () => {
  it("resumes from a position at another replica, after a restart and failover", async () => {
    const group = new FakeConsensus(shop)
    await order(group, 1)
    const { position } = await eventAfter(group, FIRST_POSITION)
    group.restart(2)
    group.leader = 3
    await order(group, 1)
    expect(await eventAfter(group, position)).toMatchObject({ command: "order", result: 2 })
  })

  it.each([1, 2, 3])("resets for another group's position, after %i orders", async (count) => {
    const position = await order(new FakeConsensus(shop), 2)
    const group = new FakeConsensus(shop)
    await order(group, count)
    const reset = await eventAfter(group, position)
    expect(reset).toMatchObject({ reset: { orders: count } })
    await order(group, 1)
    expect(await eventAfter(group, reset.position)).toMatchObject({ result: count + 1 })
  })

  it("resets after each restore, even if the same backup is restored twice", async () => {
    const group = new FakeConsensus(shop)
    await order(group, 1)
    const backup = group.snapshot()
    for (const count of [2, 5]) {
      const lost = await order(group, 1)
      group.recover(backup, "0a")
      const restored = group.replica(1).instance.position
      await order(group, count)
      expect(await eventAfter(group, lost)).toMatchObject({ reset: { orders: 1 + count } })
      expect(await eventAfter(group, restored)).toMatchObject({ result: 2 })
    }
  })

  it("resets for a bare index, which does not identify a group", async () => {
    const group = new FakeConsensus(shop)
    await order(group, 3)
    expect(await eventAfter(group, "2")).toMatchObject({ reset: { orders: 3 } })
  })
})
