import { describe, expect, it } from "vitest"
import { toBoundedJson } from "./json.ts"

describe("toBoundedJson", () => {
  it("converts values that JSON cannot represent", () => {
    const value = {
      $typeName: "a.B",
      at: new Date(0),
      big: 12n,
      bytes: Uint8Array.of(1, 255),
      map: new Map([["a", new Set([1])]]),
      nothing: undefined,
      number: Number.NaN
    }
    expect(toBoundedJson(value)).toEqual({
      at: "1970-01-01T00:00:00.000Z",
      big: "12",
      bytes: "0x01ff",
      map: { a: [1] },
      number: "NaN"
    })
  })

  it("truncates cyclic, wide and long values", () => {
    const cycle: { self?: object } = {}
    cycle.self = cycle
    const wide = Array.from({ length: 500 }, () => "x".repeat(500))
    const long = new Uint8Array(10_000)
    for (const value of [cycle, wide, long, new Map(wide.map((text, i) => [i, text]))]) {
      expect(JSON.stringify(toBoundedJson(value)).length).toBeLessThan(50_000)
      expect(JSON.stringify(toBoundedJson(value))).toContain("…")
    }
  })
})
