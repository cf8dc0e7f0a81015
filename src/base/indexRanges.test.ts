import { expect, it } from "vitest"
import { IndexRanges } from "./indexRanges.ts"
import { Prng } from "./prng.ts"

it("IndexRanges behaves like a set", () => {
  const random = new Prng(1)
  const [ranges, set] = [new IndexRanges(), new Set<number>()]
  for (let end = 0; end < 300;) {
    const from = end + random.below(3)
    end = from + 1 + random.below(5)
    ranges.append(from, end)
    for (let index = from; index < end; index++) set.add(index)
    const deleted = random.below(end)
    ranges.delete(deleted)
    set.delete(deleted)
    if (random.chance(100)) {
      const below = [...set].filter((index) => index < deleted)
      const kept = below.slice(0, 2)
      for (const index of below.slice(2)) set.delete(index)
      expect(ranges.trim(deleted, kept)).toBe(below.length - kept.length)
    }
    for (let index = 0; index <= end; index++) {
      expect(ranges.has(index)).toBe(set.has(index))
      expect(ranges.next(index)).toBe([...set].find((it) => it >= index))
    }
  }
})
