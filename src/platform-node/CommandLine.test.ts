import { execFileSync } from "node:child_process"
import fc from "fast-check"
import { describe, expect, it } from "vitest"
import { formatValue, hasInvalidUtf8, split } from "./CommandLine.ts"

const texts = fc.string({ unit: "binary" }).filter((text) => !hasInvalidUtf8(text))
const bytes = fc.uint8Array({ maxLength: 20 })

describe("a value in a line of output", () => {
  it("is the text itself, or a quoted part of a line that stands for it", () => {
    fc.assert(
      fc.property(texts, (text) => {
        const line = formatValue(text)
        expect(line).not.toMatch(/[\p{Cc}\p{Zl}\p{Zp}]/u)
        if (line !== text) expect(split(line)).toEqual([text])
        else expect(line).not.toMatch(/^\$'/)
      }),
      { numRuns: 2_000 }
    )
  })

  it("differs for different bytes", () => {
    fc.assert(
      fc.property(bytes, bytes, (a, b) => {
        expect(formatValue(a) === formatValue(b)).toBe(Buffer.compare(a, b) === 0)
      }),
      { numRuns: 2_000 }
    )
  })

  it("is what bash reads", () => {
    const value = Buffer.from(Array.from({ length: 255 }, (_, i) => i + 1))
    expect(execFileSync("bash", ["-c", `printf %s ${formatValue(value)}`])).toEqual(value)
  })

  it.each([
    ["a b", "a b"],
    ["it's \\ “so”", "it's \\ “so”"],
    ["a\tb\\", "$'a\\tb\\\\'"],
    ["$'x'", "$'$\\'x\\''"],
    ["(nil)", "$'(nil)'"]
  ])("%j is %s", (value, line) => {
    expect(formatValue(value)).toBe(line)
  })
})

it.each([String.raw`$'\q'`, String.raw`$'\x1'`, "$'a", '"'])("%s is refused", (line) => {
  expect(split(line)).toBeUndefined()
})
