import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { scaleSeeds } from "../../test/support/seeds.ts"
import { Reader, Writer } from "./binary.ts"
import { Prng } from "./prng.ts"
import { decodeUtf8, getUtf8Length, truncateUtf8 } from "./utf8.ts"

const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true })
const modelDecode = (bytes: Uint8Array): string | undefined => {
  try {
    return strict.decode(bytes)
  } catch {
    return undefined
  }
}
const decode = (bytes: Uint8Array): string | undefined => decodeUtf8(bytes, 0, bytes.length)
/** Arbitrary UTF-16 strings, which may contain lone surrogates or a long ASCII prefix. */
const text = fc
  .tuple(
    fc.constantFrom("", "a".repeat(200), "a".repeat(300)),
    fc.array(
      fc.oneof(fc.integer({ min: 0, max: 0xffff }), fc.integer({ min: 0xd7f0, max: 0xe010 }))
    )
  )
  .map(([ascii, units]) => ascii + String.fromCharCode(...units))

describe("UTF-8", () => {
  it("encoding matches TextEncoder and round-trips", async () => {
    await fc.assert(
      fc.property(text, (value) => {
        const bytes = new TextEncoder().encode(value)
        expect(getUtf8Length(value)).toBe(bytes.length)
        const writer = new Writer(16)
        writer.reserve(3 * value.length + 4)
        writer.text(value)
        const written = writer.take()
        expect(written.subarray(written.length - bytes.length)).toEqual(bytes)
        const reader = new Reader()
        reader.set(written, 0, written.length)
        expect(reader.text(written.length)).toBe(value.toWellFormed())
        expect([reader.ok, reader.hasMore]).toEqual([true, false])
      })
    )
  })

  it("truncation keeps the most whole characters that fit with an ellipsis", async () => {
    await fc.assert(
      fc.property(text, fc.integer({ min: 3, max: 40 }), (value, bytesMax) => {
        const cut = truncateUtf8(value, bytesMax)
        if (getUtf8Length(value) <= bytesMax) {
          expect(cut).toBe(value)
          return
        }
        const { length } = cut.slice(0, -1)
        expect(cut).toBe(`${value.slice(0, length)}…`)
        expect(getUtf8Length(cut)).toBeLessThanOrEqual(bytesMax)
        const longer = value.slice(0, length + (value.codePointAt(length)! > 0xffff ? 2 : 1))
        expect(getUtf8Length(`${longer}…`)).toBeGreaterThan(bytesMax)
      })
    )
  })

  it("decoding rejects exactly the inputs that TextDecoder rejects", () => {
    const wrong: Array<Uint8Array> = []
    const compare = (bytes: Uint8Array): void => {
      if (decode(bytes) !== modelDecode(bytes)) wrong.push(bytes)
    }
    for (let first = 0; first < 256; first++) {
      for (let second = 0; second < 256; second++) {
        const four = Uint8Array.of(first, second, 0x80, 0x80)
        for (const length of first < 0x80 ? [2] : [2, 3, 4]) compare(four.subarray(0, length))
      }
    }
    const prng = new Prng(5)
    const likely = [0, 0x41, 0x7f, 0x80, 0xbf, 0xc2, 0xdf, 0xe0, 0xa0, 0xed, 0xef, 0xf0, 0xf4, 0xf5]
    for (let i = 0; i < scaleSeeds(20_000); i++) {
      compare(Uint8Array.from({ length: prng.below(8) }, () => prng.pick(likely)))
    }
    expect(wrong).toEqual([])
  })
})
