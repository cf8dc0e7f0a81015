import { expect, it } from "vitest"
import { acquireBytes, releaseBytes, Slab } from "./buffers.ts"
import { Prng } from "./prng.ts"

it("Slab returns zero-filled arrays that do not overlap", () => {
  const [random, slab] = [new Prng(1), new Slab()]
  for (let i = 0; i < 300; i++) {
    const length = random.below(1_200)
    const bytes = slab.allocate(length)
    expect([bytes.length, bytes.includes(1)]).toEqual([length, false])
    bytes.fill(1)
  }
})

it("acquireBytes never returns a buffer that is in use or more than twice the size", () => {
  const random = new Prng(1)
  const held: Array<Uint8Array> = []
  for (let i = 0; i < 500; i++) {
    const length = random.below(40_000)
    const bytes = acquireBytes(length)
    expect(bytes.length).toBe(length)
    expect(bytes.buffer.byteLength).toBeLessThanOrEqual(2 * length)
    expect(held.some(({ buffer }) => buffer === bytes.buffer)).toBe(false)
    held.push(bytes)
    if (held.length > 8) releaseBytes(held.splice(random.below(8), 1)[0]!)
  }
})

it.each([
  [8_192, 32],
  [2 ** 18, 16]
])("releaseBytes keeps a limited number of %i-byte buffers", (length, kept) => {
  const released = Array.from({ length: 40 }, () => new Uint8Array(length).fill(1))
  for (const bytes of released) releaseBytes(bytes)
  expect(released.filter(() => acquireBytes(length)[0] === 1).length).toBe(kept)
})
