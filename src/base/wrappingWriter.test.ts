import { describe, expect, it } from "vitest"
import { Writer } from "./binary.ts"
import { bytesEqual, concatAll } from "./bytes.ts"
import { Prng } from "./prng.ts"
import { disown, WrappingWriter } from "./wrappingWriter.ts"

/** A block of bytes, or a nested message. */
type Field = Uint8Array | { readonly guess: number; readonly fields: ReadonlyArray<Field> }

const write = <W extends Writer>(to: W, fields: ReadonlyArray<Field>): W => {
  for (const field of fields) {
    to.reserve(8 + ("guess" in field ? 0 : field.length))
    if ("guess" in field) {
      const start = to.beginBlock(field.guess)
      write(to, field.fields).reserve(4)
      to.endBlock(start, field.guess)
    } else to.block(field)
  }
  return to
}

const drawFields = (random: Prng, large: () => Uint8Array, depth = 0): ReadonlyArray<Field> =>
  Array.from({ length: random.below(4) }, () => {
    if (depth < 2 && random.chance(250))
      return { guess: random.pick([0, 200, 20_000]), fields: drawFields(random, large, depth + 1) }
    return random.chance(500) ? large() : random.bytes(random.below(random.pick([20, 300])))
  })

describe("WrappingWriter", () => {
  const writer = new WrappingWriter(16)

  it("matches a copying writer and never changes a result, however results are reused", () => {
    let wrapped = 0
    for (let seed = 0; seed < 100; seed++) {
      const random = new Prng(seed)
      const owned = random.bytes(random.pick([4_090, 16_370]) + random.below(20))
      const inputs = [owned]
      const results: Array<readonly [Uint8Array, Uint8Array]> = []
      const large = () => {
        const input = random.pick(inputs.slice(-3))
        return random.chance(150) ? input.subarray(random.below(2)) : input
      }
      for (let step = 0; step < 20; step++) {
        const fields = drawFields(random, large)
        const expected = write(new Writer(16), fields).take()
        expect(bytesEqual(concatAll(write(writer, fields).takeParts()), expected)).toBe(true)
        const result = write(writer, fields).take()
        results.push([result, expected])
        if (inputs.some(({ buffer }) => buffer === result.buffer)) wrapped++
        if (result.length > 4_000 && result.length < 40_000) inputs.push(result)
        owned.fill(step)
      }
      expect(
        results.findIndex(([a, b]) => !bytesEqual(a, b)),
        `seed ${seed}`
      ).toBe(-1)
    }
    expect(wrapped).toBeGreaterThan(100)
  })

  it("does not write around or share a view of the application's buffer", () => {
    const buffer = new Uint8Array(10_000).fill(7)
    const result = write(writer, [buffer.subarray(1_000, 9_000), Uint8Array.of(1)]).take()
    expect(result.buffer === buffer.buffer).toBe(false)
    expect(buffer.every((byte) => byte === 7)).toBe(true)
  })

  it("wraps a result in place only once, and not after disown", () => {
    const encode = (bytes: Uint8Array) => write(writer, [bytes]).take()
    const isWrapped = (bytes: Uint8Array) => encode(bytes).buffer === bytes.buffer
    const inner = encode(new Uint8Array(5_000))
    const disowned = disown(encode(new Uint8Array(5_000)))
    expect([inner, inner, disowned].map(isWrapped)).toEqual([true, false, false])
  })
})
