import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { InvariantError } from "./assert.ts"
import { LIMITS } from "./limits.ts"
import { RankSet } from "./rankSet.ts"

/** Returns the values of the reference Set in ascending order. */
const sorted = (set: ReadonlySet<number>): Array<number> => [...set].sort((a, b) => a - b)
const expectSame = (set: RankSet, model: ReadonlySet<number>): void => {
  expect(set.ranks()).toEqual(sorted(model))
  expect(set.count).toBe(model.size)
}

/** Returns the ranks in a subset that is given as a bit mask. */
const listRanks = (size: number, subset: number): Array<number> =>
  Array.from({ length: size }, (_, rank) => rank).filter((rank) => subset & (1 << rank))

/** Sizes around the word boundaries, where the representation changes. */
const sizes = [1, 2, 31, 32, 33, 63, 64, 65, 96, 100, 1023, 1024]
const arbSize = fc.constantFrom(...sizes)
const ranksBelow = (size: number) => fc.uniqueArray(fc.nat(size - 1), { maxLength: size })

describe("RankSet", () => {
  it("behaves like a Set for every subset of up to 5 ranks", () => {
    for (let size = 0; size <= 5; size++) {
      for (let subset = 0; subset < 1 << size; subset++) {
        const ranks = listRanks(size, subset)
        const set = RankSet.of(size, ranks)
        expect(set.ranks()).toEqual(ranks)
        expect(set.count).toBe(ranks.length)
        expect(set.complement().ranks()).toEqual(listRanks(size, ~subset))
        for (let rank = 0; rank < size; rank++) {
          expect(set.has(rank)).toBe(ranks.includes(rank))
          expect(set.countBelow(rank)).toBe(ranks.filter((r) => r < rank).length)
        }
        for (let other = 0; other < 1 << size; other++) {
          const right = RankSet.of(size, listRanks(size, other))
          expect(set.minus(right).ranks()).toEqual(listRanks(size, subset & ~other))
          expect(set.isSubsetOf(right)).toBe((subset & ~other) === 0)
          expect(set.clone().unionWith(right).ranks()).toEqual(listRanks(size, subset | other))
        }
      }
    }
  })

  it("behaves like a Set in random runs of add and remove, at every word boundary", async () => {
    const steps = arbSize.chain((size) =>
      fc.tuple(fc.constant(size), fc.array(fc.tuple(fc.boolean(), fc.nat(size - 1))))
    )
    await fc.assert(
      fc.property(steps, ([size, run]) => {
        const set = new RankSet(size)
        const model = new Set<number>()
        for (const [add, rank] of run) {
          if (add) expect(set.add(rank)).toBe(!model.has(rank) && model.add(rank) === model)
          else expect(set.remove(rank)).toBe(model.delete(rank))
          expect(set.has(rank)).toBe(model.has(rank))
        }
        expectSame(set, model)
      })
    )
  })

  it("behaves like a Set for union, difference, complement, clone and countBelow", async () => {
    const pairs = arbSize.chain((size) =>
      fc.tuple(fc.constant(size), ranksBelow(size), ranksBelow(size))
    )
    await fc.assert(
      fc.property(pairs, ([size, left, right]) => {
        const a = RankSet.of(size, left)
        const b = RankSet.of(size, right)
        const [x, y] = [new Set(left), new Set(right)]
        const every = Array.from({ length: size }, (_, rank) => rank)
        expectSame(a.minus(b), new Set(left.filter((rank) => !y.has(rank))))
        expect(a.isSubsetOf(b)).toBe(left.every((rank) => y.has(rank)))
        expectSame(a.complement(), new Set(every.filter((rank) => !x.has(rank))))
        expectSame(a.complement().complement(), x)
        const copy = a.clone()
        expect(copy.unionWith(b)).toBe(copy)
        expectSame(copy, new Set([...left, ...right]))
        expectSame(a, x)
        for (const rank of right) {
          expect(a.countBelow(rank)).toBe(left.filter((other) => other < rank).length)
        }
      })
    )
  })

  it("can hold every rank at each boundary size", () => {
    for (const size of sizes) {
      const set = new RankSet(size)
      for (let rank = size - 1; rank >= 0; rank--) expect(set.add(rank)).toBe(true)
      for (let rank = 0; rank < size; rank++) expect(set.add(rank)).toBe(false)
      expect(set.count).toBe(size)
      expect(set.complement().count).toBe(0)
      expect(set.ranks()).toEqual(Array.from({ length: size }, (_, i) => i))
    }
  })

  it("never contains an invalid rank and throws when one is added", () => {
    for (const size of [4, 32, 100]) {
      const set = new RankSet(size).complement()
      for (const none of [-1, size, size + 32, 0.5, Number.NaN, 2 ** 32, -(2 ** 32)]) {
        expect(set.has(none)).toBe(false)
        expect(set.remove(none)).toBe(false)
        expect(() => set.add(none)).toThrow(InvariantError)
      }
      expect(set.count).toBe(size)
    }
  })

  it("rejects an invalid size and operations on sets of different sizes", () => {
    for (const size of [-1, 0.5, Number.NaN, LIMITS.membersMax + 1]) {
      expect(() => new RankSet(size)).toThrow(InvariantError)
    }
    expect(() => new RankSet(3).unionWith(new RankSet(4))).toThrow(InvariantError)
    expect(() => new RankSet(3).minus(new RankSet(4))).toThrow(InvariantError)
  })
})
