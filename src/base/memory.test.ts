import { expect, it } from "vitest"
import { Memory, SHARES, type Work } from "./memory.ts"

const MIB = 2 ** 20

it("Memory refuses work in the order of its urgency", () => {
  const memory = new Memory(100 * MIB)
  const refused = new Set<Work>()
  while (!refused.has("freeing")) {
    memory.charge("a", "calls", MIB)
    for (const work of Object.keys(SHARES) as Array<Work>)
      if (!memory.hasRoom("a", work)) refused.add(work)
  }
  expect([...refused]).toEqual(["new", "started", "reply", "freeing"])
  expect(memory.getHeld("a")).toBe(21 * MIB)
  expect(memory.hasRoom("b", "new", MIB)).toBe(true)
})

it("Memory leaves room for writes, however much the items of a client's streams take", () => {
  const memory = new Memory(100 * MIB)
  while (memory.hasRoom("a", "item")) memory.charge("a", "streams", MIB / 8)
  expect(memory.hasRoom("a", "waiting")).toBe(false)
  while (memory.hasRoom("a", "new")) memory.charge("a", "calls", MIB / 8)
  expect(memory.getHeld("a", "calls")).toBeGreaterThan(5 * MIB)
  expect(memory.hasRoom("a", "started")).toBe(true)
})

it("Memory stops caching replies once they have filled the account for new calls", () => {
  const memory = new Memory(90 * MIB)
  while (memory.hasRoom("a", "reply", MIB)) memory.charge("a", "replies", MIB)
  expect([memory.getHeld("a"), memory.hasRoom("a", "started", MIB)]).toEqual([11 * MIB, true])
})

it("Memory admits the largest request to an empty account", () => {
  expect(new Memory(64 * MIB).admit("a", "waiting", 130 * MIB)).toBe(true)
})

it("Memory admits a nested call although pending Effects have taken everything", () => {
  const memory = new Memory(64 * MIB)
  memory.charge("a", "effects", 100 * MIB)
  expect(memory.admit("local", "new", 4_096)).toBe(true)
})

it("Memory keeps one account across a node's epochs, and releases an epoch that ends", () => {
  const node = new Memory(100 * MIB)
  const [old, current] = [node.fork(), node.fork()]
  old.charge("a", "effects", 12 * MIB)
  current.charge("a", "calls", MIB)
  expect(current.admit("a", "new", 1)).toBe(false)
  expect(current.explain("a")).toContain("1024 KiB in calls, 12288 KiB in effects; 89088 KiB")
  expect(old.takeRefusals()?.get("a")).toBe(1)
  old.close()
  expect(current.admit("a", "new", 1)).toBe(true)
})
