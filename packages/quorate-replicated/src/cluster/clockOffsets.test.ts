import { describe, expect, it } from "vitest"
import { findMedianOffset } from "./clockOffsets.ts"

const respond = (...offsetsMs: ReadonlyArray<number>) => offsetsMs.map((ms) => Promise.resolve(ms))

describe("findMedianOffset", () => {
  it("does not wait for an unresponsive peer if a majority agrees", async () => {
    expect(await findMedianOffset(7, [new Promise(() => {}), ...respond(5)])).toBe(5)
  })

  it("outvotes a minority of wrong clocks, even if they respond first", async () => {
    expect(await findMedianOffset(-9_000, respond(1, 2))).toBe(1)
    expect(await findMedianOffset(-9_000, respond(-9_000, 1, 2, 3))).toBe(1)
  })

  it("prefers the earlier of two clocks if the third peer fails", async () => {
    expect(await findMedianOffset(9_000, [Promise.reject(new Error()), ...respond(1)])).toBe(1)
  })
})
