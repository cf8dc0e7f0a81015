import { describe, expect, it } from "vitest"
import { InvariantError } from "../base/assert.ts"
import {
  type FaultModel,
  getBlockingSize,
  getFaultsMax,
  getMembersMin,
  getOneCorrectSize,
  getQuorumSize
} from "./FaultModel.ts"

const models: ReadonlyArray<FaultModel> = ["crash", "byzantine"]

/** Returns every group size up to 100, with every f that it tolerates. */
const groups = (model: FaultModel): Array<{ n: number; f: number; q: number }> => {
  const all: Array<{ n: number; f: number; q: number }> = []
  for (let n = 1; n <= 100; n++) {
    for (let f = 0; getMembersMin(model, f) <= n; f++)
      all.push({ n, f, q: getQuorumSize(model, n, f) })
  }
  return all
}

describe("FaultModel", () => {
  it("matches the standard quorum sizes from the literature", () => {
    const row = (model: FaultModel, n: number) => {
      const f = getFaultsMax(model, n)
      return [n, f, getQuorumSize(model, n), getOneCorrectSize(model, n), getBlockingSize(model, n)]
    }
    //                      n f quorum oneCorrect blocking
    expect(row("crash", 1)).toEqual([1, 0, 1, 1, 1])
    expect(row("crash", 2)).toEqual([2, 0, 2, 1, 1])
    expect(row("crash", 3)).toEqual([3, 1, 2, 1, 2])
    expect(row("crash", 4)).toEqual([4, 1, 3, 1, 2])
    expect(row("crash", 5)).toEqual([5, 2, 3, 1, 3])
    expect(row("byzantine", 1)).toEqual([1, 0, 1, 1, 1])
    expect(row("byzantine", 3)).toEqual([3, 0, 2, 1, 2])
    expect(row("byzantine", 4)).toEqual([4, 1, 3, 2, 2])
    expect(row("byzantine", 5)).toEqual([5, 1, 4, 2, 2])
    expect(row("byzantine", 6)).toEqual([6, 1, 4, 2, 3])
    expect(row("byzantine", 7)).toEqual([7, 2, 5, 3, 3])
    expect(row("byzantine", 10)).toEqual([10, 3, 7, 4, 4])
    expect(getQuorumSize("byzantine", 10, 1)).toBe(6)
    expect(getQuorumSize("crash", 5, 1)).toBe(3)
  })

  it("derives the largest f that a group of n members tolerates", () => {
    for (const model of models) {
      for (let n = 1; n <= 100; n++) {
        const f = getFaultsMax(model, n)
        expect(getMembersMin(model, f)).toBeLessThanOrEqual(n)
        expect(getMembersMin(model, f + 1)).toBeGreaterThan(n)
      }
    }
  })

  it("guarantees that any two quorums intersect, and in a correct node in Byzantine mode", () => {
    for (const { n, q } of groups("crash")) expect(2 * q - n).toBeGreaterThanOrEqual(1)
    for (const { n, f, q } of groups("byzantine")) expect(2 * q - n).toBeGreaterThanOrEqual(f + 1)
  })

  it("uses the smallest quorum size that guarantees intersection", () => {
    for (const { n, q } of groups("crash")) expect(2 * (q - 1) - n).toBeLessThan(1)
    for (const { n, f, q } of groups("byzantine")) expect(2 * (q - 1) - n).toBeLessThan(f + 1)
  })

  it("guarantees that any n - f members form a quorum", () => {
    for (const model of models) {
      for (const { n, f, q } of groups(model)) expect(q).toBeLessThanOrEqual(n - f)
    }
  })

  it("puts f + 1 members in oneCorrect and over f correct members in a Byzantine quorum", () => {
    for (const { n, f, q } of groups("byzantine")) {
      expect(getOneCorrectSize("byzantine", n, f)).toBe(f + 1)
      expect(q - f).toBeGreaterThan(f)
    }
    for (const { n, f } of groups("crash")) expect(getOneCorrectSize("crash", n, f)).toBe(1)
  })

  it("uses the smallest blocking size, which always exceeds f", () => {
    for (const model of models) {
      for (const { n, f, q } of groups(model)) {
        const blocking = getBlockingSize(model, n, f)
        expect(n - blocking).toBeLessThan(q)
        expect(n - (blocking - 1)).toBeGreaterThanOrEqual(q)
        expect(blocking).toBeGreaterThan(f)
      }
    }
  })

  it("guarantees a correct node in each intersection for every faulty set with n <= 7", () => {
    const size = (set: number): number => set.toString(2).replaceAll("0", "").length
    for (let n = 1; n <= 7; n++) {
      const subsets = Array.from({ length: 1 << n }, (_, set) => set)
      for (let f = 0; getMembersMin("byzantine", f) <= n; f++) {
        const quorums = subsets.filter((set) => size(set) === getQuorumSize("byzantine", n, f))
        const faultySets = subsets.filter((set) => size(set) === f)
        const safe = quorums.every((a) =>
          quorums.every((b) => faultySets.every((faulty) => (a & b & ~faulty) !== 0))
        )
        expect(safe).toBe(true)
      }
    }
  })

  it("rejects invalid group sizes and fault counts", () => {
    for (const n of [0, -1, 1.5, Number.NaN])
      expect(() => getFaultsMax("crash", n)).toThrow(InvariantError)
    expect(() => getQuorumSize("crash", 2, 1)).toThrow(InvariantError)
    expect(() => getQuorumSize("byzantine", 3, 1)).toThrow(InvariantError)
    expect(() => getOneCorrectSize("byzantine", 4, -1)).toThrow(InvariantError)
    expect(() => getBlockingSize("byzantine", 4, 0.5)).toThrow(InvariantError)
  })
})
