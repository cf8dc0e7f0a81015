import { describe, expect, it, vi } from "vitest"
import { Writer } from "../base/binary.ts"
import { INPUT_KEY_LIMITS } from "../base/limits.ts"
import { decodeState, decodeUnpacked, encodeState, NotSerializableError } from "./stateCodec.ts"

it("encodeState is unaffected by a failed call and by a nested call from a getter", () => {
  expect(() => encodeState(["partial", () => {}])).toThrow(NotSerializableError)
  const inner = encodeState("inner")
  const outer = {
    get inner() {
      return encodeState("inner")
    }
  }
  expect([decodeState(inner), decodeState(encodeState(outer))]).toEqual(["inner", { inner }])
})

describe("decodeUnpacked with limitKeys", () => {
  const { numericKeysMax, keyLengthMax } = INPUT_KEY_LIMITS
  const decode = (bytes: Uint8Array) => decodeUnpacked(bytes, { limitKeys: true })
  const list = <A>(length: number, make: (i: number) => A) =>
    Array.from({ length }, (_, i) => make(i))
  const toSet = (keys: ReadonlyArray<unknown>) => new Set(keys)
  const toMap = (keys: ReadonlyArray<unknown>) => new Map(keys.map((key) => [key, 0]))
  const toObject = (keys: ReadonlyArray<unknown>) => Object.fromEntries(toMap(keys))
  /** V8 hashes only the low 64 bits of a bigint, so all of these keys collide. */
  const toColliding = (i: number) => BigInt(i) << 64n

  it.each([
    ["integers", (i: number) => i - 100],
    ["doubles", (i: number) => i + 0.5],
    ["bigints", toColliding],
    ["numbers and bigints", (i: number) => (i % 2 === 0 ? i : BigInt(i))]
  ])("limits the %s that are keys of each Map or Set", (_, toKey) => {
    for (const collect of [toSet, toMap]) {
      const full = collect([...list<unknown>(numericKeysMax, toKey), ...list(1000, String)])
      expect(decode(encodeState([full, full]))).toEqual([full, full])
      const state = { nested: [collect(list<unknown>(numericKeysMax + 1, toKey))] }
      expect(() => decode(encodeState(state))).toThrow("more than 256 numeric keys")
      expect(decodeState(encodeState(state))).toEqual(state)
    }
  })

  it("rejects colliding keys before it has read the rest of the collection", () => {
    const truncated = encodeState(toSet(list(numericKeysMax + 2, toColliding))).slice(0, -1)
    expect(() => decode(truncated)).toThrow("more than 256 numeric keys")
  })

  it("limits the length of keys, but not of values", () => {
    const [longest, tooLong] = ["x".repeat(keyLengthMax), "x".repeat(keyLengthMax + 1)]
    for (const collect of [toSet, toMap, toObject]) {
      const valid = [collect([longest]), tooLong]
      expect(decode(encodeState(valid))).toEqual(valid)
      const state = collect([tooLong])
      expect(() => decode(encodeState(state))).toThrow("a key is too long: 16384 characters")
      expect(decodeState(encodeState(state))).toEqual(state)
    }
  })
})

describe("decodeState", () => {
  it("does not allocate memory in proportion to the value of an integer key", () => {
    const bytes = encodeState(new Array(20_000).fill({ 1023: null }))
    const before = process.memoryUsage().heapUsed
    const objects = decodeState(bytes) as ReadonlyArray<object>
    // An array that reaches the key takes more than 10,000 bytes, and a hash table about 200.
    expect((process.memoryUsage().heapUsed - before) / objects.length).toBeLessThan(3000)
  })

  it("preserves sparse integer keys, including the highest array index", () => {
    const value = { 7: "a", 1023: "b", 4294967294: "c", 4294967295: "d", "1e9": "e" }
    expect(Object.entries(decodeState(encodeState(value))!)).toEqual(Object.entries(value))
  })
})

it("an encoding that is interrupted at its last step leaves nothing in the next one", () => {
  // A watchdog can terminate a command at any call.
  vi.spyOn(Writer.prototype, "take").mockImplementationOnce(() => {
    throw new Error("terminated")
  })
  expect(() => encodeState("first")).toThrow("terminated")
  expect(decodeState(encodeState("second"))).toBe("second")
})
