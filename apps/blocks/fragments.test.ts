import { describe, expect, it } from "vitest"
import { commit, verify } from "./merkle.ts"
import { decode, encode } from "./reedSolomon.ts"

const makeValue = (length: number) => Uint8Array.from({ length }, (_, i) => 37 * i + 11)

describe("the Reed-Solomon code", () => {
  it.each([0, 1, 5, 100])("reconstructs %i bytes from any 3 of 7 shards", (length) => {
    const value = makeValue(length)
    const shards = encode(value, 3, 7).map((data, position) => ({ position, data }))
    for (let subset = 0; subset < 2 ** 7; subset++) {
      const chosen = shards.filter(({ position }) => (subset >> position) % 2 === 1)
      if (chosen.length === 3) expect(decode(chosen, 3)).toEqual(value)
    }
  })

  it("reconstructs a value from the last 86 of 256 shards", () => {
    const value = makeValue(500)
    const shards = encode(value, 86, 256).map((data, position) => ({ position, data }))
    expect(decode(shards.slice(-86), 86)).toEqual(value)
  })

  it.each([
    [0, 0],
    [1, 9],
    [9, 1]
  ])("does not throw for arbitrary shards of %i and %i bytes", (...lengths) => {
    const shards = lengths.map((length, i) => ({ position: 2 - i, data: makeValue(length) }))
    expect(decode(shards, 2)).toBeInstanceOf(Uint8Array)
  })
})

describe("a Merkle proof", () => {
  it.each([1, 4, 7])("is valid only for its own leaf and position among %i leaves", (count) => {
    const leaves = commit(Array.from({ length: count }, (_, i) => makeValue(i)))
    for (const [own, leaf] of leaves.entries()) {
      for (let position = 0; position < count; position++)
        expect(verify(leaf, position, count)).toBe(position === own)
      expect(verify({ ...leaf, data: makeValue(count) }, own, count)).toBe(false)
    }
  })
})
