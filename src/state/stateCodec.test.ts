import { describe, expect, it, vi } from "vitest"
import { Writer } from "../base/binary.ts"
import { decodeState, encodeState, NotSerializableError } from "./stateCodec.ts"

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
