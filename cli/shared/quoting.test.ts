import { execFileSync } from "node:child_process"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { hasInvalidUtf8 } from "../../src/platform-node/files/readText.ts"
import { formatValue, split } from "./quoting.ts"

const texts = fc.string({ unit: "binary" }).filter((text) => !hasInvalidUtf8(text))
const bytes = fc.uint8Array({ maxLength: 20 })

describe("formatValue", () => {
  it("returns the string itself, or a single-line quoted form that split parses back", async () => {
    await fc.assert(
      fc.property(texts, (text) => {
        const line = formatValue(text)
        expect(line).not.toMatch(/[\p{Cc}\p{Zl}\p{Zp}]/u)
        if (line !== text) expect(split(line)).toEqual([text])
        else expect(line).not.toMatch(/^\$'/)
      }),
      { numRuns: 2_000 }
    )
  })

  it("formats different byte strings differently", async () => {
    await fc.assert(
      fc.property(bytes, bytes, (a, b) => {
        expect(formatValue(a) === formatValue(b)).toBe(Buffer.compare(a, b) === 0)
      }),
      { numRuns: 2_000 }
    )
  })

  it("produces quoting that bash evaluates to the original bytes", () => {
    const value = Buffer.from(Array.from({ length: 255 }, (_, i) => i + 1))
    expect(execFileSync("bash", ["-c", `printf %s ${formatValue(value)}`])).toEqual(value)
  })

  it.each([
    ["a b", "a b"],
    ["it's \\ “so”", "it's \\ “so”"],
    ["a\tb\\", "$'a\\tb\\\\'"],
    ["$'x'", "$'$\\'x\\''"],
    ["(nil)", "$'(nil)'"]
  ])("formats %j as %s", (value, line) => {
    expect(formatValue(value)).toBe(line)
  })
})

it.each([String.raw`$'\q'`, String.raw`$'\x1'`, "$'a", '"'])("split rejects %s", (line) => {
  expect(split(line)).toBeUndefined()
})
