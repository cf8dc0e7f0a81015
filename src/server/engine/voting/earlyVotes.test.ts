import { describe, expect, it } from "vitest"
import { Prng } from "../../../base/prng.ts"
import { type BufferedMessage, MessageBuffer } from "./earlyVotes.ts"

const MEMBERS = 3
const COUNT_MAX = 4
const BYTES_MAX = 20

describe("MessageBuffer", () => {
  it("P14: evicts only a member's own oldest messages when it exceeds its quota", () => {
    const table = new MessageBuffer<number>(COUNT_MAX, BYTES_MAX)
    for (let message = 0; message < 6; message++)
      for (const rank of message < 4 ? [0, 1] : [0])
        table.add({ name: "a", index: 1, rank, bytes: 1, message })
    expect([table.evictOverflow(0), table.evictOverflow(1)]).toEqual([[0, 1], []])
    expect(table.count).toBe(8)
  })

  it("keeps a member's newest message even if it exceeds the byte quota", () => {
    const table = new MessageBuffer<string>(COUNT_MAX, BYTES_MAX)
    for (const message of ["small", "large"])
      table.add({ name: "a", index: 1, rank: 0, bytes: message === "large" ? 99 : 1, message })
    expect(table.evictOverflow(0)).toEqual(["small"])
    expect(table.takeAt("a", 1).map(({ message }) => message)).toEqual(["large"])
  })

  it("matches a list-based model in 200 random runs", () => {
    for (let seed = 1; seed <= 200; seed++) {
      const random = new Prng(seed)
      const table = new MessageBuffer<number>(COUNT_MAX, BYTES_MAX)
      let list: Array<BufferedMessage<number>> = []
      const remove = (removed: ReadonlyArray<BufferedMessage<number>>): void => {
        list = list.filter((entry) => !removed.includes(entry))
      }
      for (let message = 0; message < 60; message++) {
        const [name, index] = [random.chance(500) ? "a" : "b", random.below(2)]
        const rank = random.below(MEMBERS)
        const here = list.filter((entry) => entry.name === name && entry.index === index)
        const own = (): ReadonlyArray<BufferedMessage<number>> =>
          list.filter((it) => it.rank === rank)
        expect(table.at(name, index)).toEqual(here)
        if (random.chance(200)) {
          expect(table.takeAt(name, index)).toEqual(here)
          remove(here)
        } else if (random.chance(100)) {
          table.purge(rank, (it) => it % 2 === 0)
          remove(own().filter((entry) => entry.message % 2 === 0))
        } else {
          const entry = { name, index, rank, bytes: random.below(12), message }
          table.add(entry)
          list.push(entry)
          const bytes = (): number => own().reduce((sum, it) => sum + it.bytes, 0)
          const dropped: Array<number> = []
          while (own().length > 1 && (own().length > COUNT_MAX || bytes() > BYTES_MAX)) {
            dropped.push(own()[0]!.message)
            remove([own()[0]!])
          }
          expect(table.evictOverflow(rank)).toEqual(dropped)
        }
        expect(table.count).toBe(list.length)
      }
    }
  })
})
