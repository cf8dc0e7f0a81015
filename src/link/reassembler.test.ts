import { describe, expect, it } from "vitest"
import { Prng } from "../base/prng.ts"
import { Reassembler } from "./reassembler.ts"

describe("Reassembler", () => {
  it("reassembles an envelope from fragments of any size", () => {
    const random = new Prng(5)
    const envelope = new Reassembler()
    for (let round = 0; round < 50; round++) {
      const bytes = random.bytes(1 + random.below(2000))
      let whole: unknown
      for (let at = 0; at < bytes.length;) {
        expect(whole).toBeUndefined()
        const part = bytes.subarray(at, at + 1 + random.below(300))
        at += part.length
        whole = envelope.take(part, bytes.length - at, 4000)
      }
      expect(whole).toEqual(bytes)
      expect(envelope.size).toBe(0)
    }
  })

  it("allocates memory in proportion to the bytes received, not the length announced", () => {
    const envelope = new Reassembler()
    for (let received = 1; received <= 1000; received++) {
      envelope.take(Uint8Array.of(1), 1_000_000 - received, 1_000_000)
      expect(envelope.size).toBeLessThanOrEqual(16 * received)
    }
  })

  it("rejects an oversized envelope and inconsistent fragment lengths", () => {
    const part = new Uint8Array(10)
    expect(new Reassembler().take(part, 91, 100)).toMatch(/^envelope is too large: 101 bytes/)
    for (const left of [89, 91, 0, 80.5]) {
      const envelope = new Reassembler()
      envelope.take(part, 90, 100)
      const fault = envelope.take(part, left, 200)
      expect(fault).toMatch(/^inconsistent fragment/)
    }
  })
})
