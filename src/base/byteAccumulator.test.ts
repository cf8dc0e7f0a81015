import { expect, it } from "vitest"
import { ByteAccumulator } from "./byteAccumulator.ts"
import { Prng } from "./prng.ts"

it.each([2, 16])("joins parts of any size within a %i× memory bound", (growth) => {
  const random = new Prng(5)
  const gathered = new ByteAccumulator(growth)
  for (let i = 0; i < 200; i++) {
    const whole = Uint8Array.from({ length: random.below(400) }, () => random.below(256))
    const bytesMax = whole.length + random.pick([0, 0, 1000])
    for (let at = 0; at < whole.length;) {
      const next = at + 1 + random.below(random.pick([1, 9, 300]))
      gathered.add(whole.subarray(at, next), bytesMax)
      at = Math.min(next, whole.length)
      expect(gathered.length).toBe(at)
      expect(gathered.capacity).toBeLessThanOrEqual(Math.min(growth * at, bytesMax))
    }
    expect(gathered.take()).toEqual(whole)
    expect([gathered.length, gathered.capacity]).toEqual([0, 0])
  }
})

it("copies each part, so that the caller can reuse its buffer", () => {
  const gathered = new ByteAccumulator()
  const part = Uint8Array.of(1, 2)
  gathered.add(part, 2)
  part.fill(9)
  expect(gathered.take()).toEqual(Uint8Array.of(1, 2))
})
