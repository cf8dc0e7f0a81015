import { expect, it } from "vitest"
import { scaleSeeds } from "../../test/support/seeds.ts"
import { Prng } from "../base/prng.ts"
import { StreamBuffer } from "./streamBuffer.ts"

it("StreamBuffer delivers every item exactly once and in order when responses are lost", () => {
  for (let seed = 1; seed <= scaleSeeds(50); seed++) {
    const random = new Prng(seed)
    const buffer = new StreamBuffer(100)
    let made = 0
    const received: Array<number> = []
    while (received.length < 100) {
      while (!buffer.isFull && random.chance(700)) {
        buffer.add(new Uint8Array(1 + random.below(60)).fill(made++))
      }
      // Simulate the late arrival of a call that the reader has already abandoned.
      if (random.chance(200)) buffer.acknowledge(random.below(received.length + 1))
      expect(buffer.acknowledge(received.length)).toBe(true)
      const answer = buffer.next()
      expect(answer.length > 0).toBe(buffer.size > 0)
      if (random.chance(700)) received.push(...answer.map(([first]) => first!))
    }
    expect(received).toEqual(received.map((_, i) => i))
  }
})

it("StreamBuffer exceeds its limit by at most one item, and sends an oversized item alone", () => {
  const buffer = new StreamBuffer(100)
  buffer.add(new Uint8Array(50))
  buffer.add(new Uint8Array(1_000))
  expect([buffer.isFull, buffer.size, buffer.next().length]).toEqual([true, 2, 1])
  expect(buffer.acknowledge(3)).toBe(false)
  buffer.acknowledge(1)
  expect(buffer.next().map(({ length }) => length)).toEqual([1_000])
})
