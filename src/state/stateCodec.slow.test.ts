import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { concatAll, sumLengths } from "../base/bytes.ts"
import { Prng } from "../base/prng.ts"
import { runToEnd } from "../base/runToEnd.ts"
import {
  captureState,
  decodeState,
  decodeSteps,
  decodeTrusted,
  encodeCaptured,
  encodeState,
  NotSerializableError,
  packPages,
  splitAtValues
} from "./stateCodec.ts"
import { PACKED_SIZE_MIN, Table } from "./Table.ts"

const units = fc
  .array(fc.oneof(fc.integer({ min: 0, max: 0xffff }), fc.integer({ min: 0xd7f0, max: 0xe010 })))
  .map((codes) => String.fromCharCode(...codes))
const scalar = fc.oneof(
  fc.constantFrom(undefined, null, true, false, 0, -0, Number.NaN, Infinity, -Infinity),
  fc.constantFrom(2 ** 53 - 1, 2 ** 53, -(2 ** 53) + 1, -(2 ** 53), 2 ** 52, 1e300),
  fc.integer(),
  fc.double(),
  fc.bigInt(),
  fc.date(),
  units,
  fc.constantFrom("__proto__", "constructor", "", "7"),
  fc.uint8Array()
)
const { plain } = fc.letrec<{ plain: unknown }>((tie) => ({
  plain: fc.oneof(
    { maxDepth: 4 },
    scalar,
    fc.array(tie("plain")),
    fc.array(fc.tuple(scalar, tie("plain"))).map((entries) => new Map(entries)),
    fc.array(scalar).map((items) => new Set(items)),
    fc.array(fc.tuple(units, tie("plain"))).map((entries) => Object.fromEntries(entries))
  )
}))

const encodePieces = (value: unknown) => [...encodeCaptured(captureState(value))]

const getRejection = (value: unknown): string => {
  try {
    encodeState(value)
  } catch (thrown) {
    expect(thrown).toBeInstanceOf(NotSerializableError)
    return (thrown as Error).message
  }
  return "progress"
}

describe("the state codec", () => {
  it("round-trips plain data with a canonical encoding", async () => {
    await fc.assert(
      fc.property(plain, (value) => {
        const bytes = encodeState(value)
        const back = decodeState(bytes)
        expect(back).toStrictEqual(value)
        expect(encodeState(back)).toEqual(bytes)
      }),
      { numRuns: 500 }
    )
  })

  it.each([
    ["decoded", 0],
    ["packed", PACKED_SIZE_MIN]
  ])("does not encode the large %s entries of a modified page again", (_, smallEntries) => {
    const table = new Table<string>()
    for (let i = 0; i < smallEntries; i++) table.set(`small ${i}`, "")
    for (let i = 0; i < 40; i++) table.set(`${i}`, "a".repeat(i % 2 === 0 ? 20_000 : 1))
    packPages([table])
    const before = new Set(encodePieces(table))
    table.set("20", "b".repeat(20_000)).set("200", "").delete("30")
    packPages([table])
    const after = encodePieces(table)
    expect(sumLengths(after.filter((piece) => !before.has(piece)))).toBeLessThan(25_000)
    const rebuilt = new Table<string>()
    for (const [key, value] of table.entries()) rebuilt.set(key, value)
    expect(concatAll(after)).toEqual(encodeState(rebuilt))
  })

  it("re-splits arbitrary pieces at value boundaries for incremental decoding", async () => {
    const again = (value: unknown, length: number): void => {
      const bytes = encodeState(value)
      const pieces = function* () {
        for (let at = 0; at < bytes.length; at += length) yield bytes.subarray(at, at + length)
      }
      expect(encodeState(runToEnd(decodeSteps([...splitAtValues(pieces())])))).toEqual(bytes)
      expect(() => [...splitAtValues([bytes.subarray(0, -1)])]).toThrow(NotSerializableError)
    }
    await fc.assert(fc.property(plain, fc.integer({ min: 1, max: 9 }), again), { numRuns: 300 })
    const table = new Table<unknown>()
    for (let i = 0; i < PACKED_SIZE_MIN; i++) table.set(`${i}`, { i, list: [i, "x"] })
    again([0, { table, last: 1 }], 1_000)
  })
  it("preserves insertion order, which toEqual ignores", () => {
    const value = {
      map: new Map([[2, "b"] as const, [1, "a"] as const]),
      set: new Set([3, 1, 2]),
      b: 1,
      a: 2
    }
    const back = decodeState(encodeState(value)) as typeof value
    expect([...back.map.keys(), ...back.set, ...Object.keys(back)]).toEqual(
      [2, 1, 3, 1, 2, "map", "set", "b", "a"] // biome-ignore format: one line
    )
  })

  it("encodes every NaN identically", () => {
    const other = new Float64Array(new Uint8Array([1, 0, 0, 0, 0, 0, 0xf8, 0xff]).buffer)
    expect(encodeState(other[0])).toEqual(encodeState(Number.NaN))
    expect(decodeState(encodeState(other[0]))).toBe(Number.NaN)
  })

  it("preserves own enumerable keys, including `__proto__`", () => {
    const value = JSON.parse('{"__proto__": {"a": 1}}') as object
    const back = decodeState(encodeState(value)) as object
    expect(Object.keys(back)).toEqual(["__proto__"])
    expect(Object.getPrototypeOf(back)).toBe(Object.prototype)
    expect(decodeState(encodeState(Object.assign(Object.create(null), { a: 1 })))).toEqual({ a: 1 })
  })

  it("decodes a Buffer as a plain Uint8Array", () => {
    const back = decodeState(encodeState(Buffer.from("abc"))) as Uint8Array
    expect(back.constructor).toBe(Uint8Array)
    expect([...back]).toEqual([97, 98, 99])
  })

  it("rejects functions, class instances and cycles, and reports their path", () => {
    class Slot {}
    const cycle: Record<string, unknown> = {}
    cycle["self"] = cycle
    expect(getRejection({ slots: [0, 1, { run: () => 0 }] })).toBe("$.slots[2].run is a function")
    expect(getRejection({ a: new Map([["x", new Slot()]]) })).toBe(
      "$.a.get(x) is an instance of Slot"
    )
    expect(getRejection(new Map([[/a/, 1]]))).toBe("$.keys()[0] is an instance of RegExp")
    expect(getRejection(new Set([Symbol("s")]))).toBe("$.values()[0] is a symbol")
    expect(getRejection([new Float64Array(1)])).toBe("$[0] is an instance of Float64Array")
    // biome-ignore lint/suspicious/noSparseArray: this tests that holes are rejected
    expect(getRejection({ a: [1, , 2] })).toBe("$.a[1] is a hole in an array")
    expect(getRejection(cycle)).toMatch(/^\$(\.self){256} is nested more than 256 levels deep$/)
    expect(getRejection(Object.create({ inherited: 1 }))).toBe("$ is an instance of Object")
    expect(getRejection(Object.create(Object.create(null)))).toBe("$ is an instance of undefined")
  })
})

describe("decodeState on untrusted bytes", () => {
  const decoded = (bytes: Uint8Array): unknown => {
    try {
      return decodeState(bytes)
    } catch (thrown) {
      expect(thrown).toBeInstanceOf(NotSerializableError)
      return NotSerializableError
    }
  }

  it("either decodes random input or throws NotSerializableError", () => {
    const prng = new Prng(20)
    const sample = encodeState({ a: [1, -2, 3.5, 4n], m: new Map([["k", new Set(["v"])]]) })
    for (let i = 0; i < 20_000; i++) {
      const bytes = prng.chance(500) ? prng.bytes(prng.below(40)) : sample.slice()
      for (let j = prng.below(3); j > 0; j--) {
        if (bytes.length > 0) bytes[prng.below(bytes.length)] = prng.below(256)
      }
      decoded(bytes.subarray(0, prng.below(bytes.length + 1)))
    }
  })

  it("rejects truncated input and trailing bytes", () => {
    const bytes = encodeState([{ a: 300, b: "text" }, new Uint8Array(5), -7n, 0.5])
    for (let end = 0; end < bytes.length; end++) {
      expect(decoded(bytes.subarray(0, end))).toBe(NotSerializableError)
    }
    expect(decoded(Uint8Array.of(...bytes, 0))).toBe(NotSerializableError)
  })

  it("rejects huge counts and deep nesting without exhausting resources", () => {
    const many = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x0f]
    for (let tag = 0; tag < 20; tag++) {
      expect(decoded(Uint8Array.of(tag, ...many, 0, 0, 0)), `tag ${tag}`).toBe(NotSerializableError)
    }
    expect(decoded(new Uint8Array(1_000_000).fill(12))).toBe(NotSerializableError)
    const deep = new Uint8Array(400).map((_, i) => (i % 2 === 0 ? 12 : 1))
    expect(decoded(deep)).toBe(NotSerializableError)
  })
})

it("decodeTrusted yields independent tables, whether or not their values contain tables", () => {
  const large = new Table<unknown>()
  for (let i = 0; i < PACKED_SIZE_MIN; i++)
    large.set(`${i}`, i % 1_000 === 7 ? new Table().set("inner", i) : { text: "v".repeat(i % 99) })
  const state = { large, small: new Table().set("a", [1]), rest: new Map([[1n, "b"]]) }
  const bytes = encodeState(state)
  for (const pieces of [encodePieces(state), [bytes]]) {
    const copy = decodeTrusted(pieces) as typeof state
    const validated = decodeState(bytes) as typeof state
    expect([...copy.large.entries()]).toEqual([...validated.large.entries()])
    expect(Buffer.compare(encodeState(copy), bytes)).toBe(0)
    for (const [key] of copy.large.entries()) copy.large.set(key, 0)
    encodeState(copy)
    expect(Buffer.compare(Buffer.concat(pieces), bytes)).toBe(0)
  }
})
