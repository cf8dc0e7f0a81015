import { expect, it } from "vitest"
import { decodeUtf8, encoder } from "./utf8.ts"

it("decodeUtf8 distinguishes short strings that share a cache slot", () => {
  const texts = ["", "Aa", "BB", "Aé", ...Array.from({ length: 3_000 }, (_, i) => i.toString(7))]
  const decode = (text: string) => {
    const bytes = encoder.encode(`[${text}]`)
    return decodeUtf8(bytes, 1, bytes.length - 1)
  }
  expect([...texts, ...texts].map(decode)).toEqual([...texts, ...texts])
})
