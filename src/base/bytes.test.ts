import { expect, it } from "vitest"
import { bytesEqual } from "./bytes.ts"

it("bytes are equal unless one differs, wherever it is", () => {
  for (const length of [1, 255, 256, 259]) {
    const one = Uint8Array.from({ length: length + 1 }, (_, at) => at).subarray(1)
    expect(bytesEqual(one, one.slice())).toBe(true)
    for (const [at, byte] of one.entries()) expect(bytesEqual(one, one.with(at, ~byte))).toBe(false)
  }
})
