import { describe, expect, it } from "vitest"
import { Prng } from "./prng.ts"
import { RateLimiter } from "./rateLimiter.ts"

const rate = { messagesPerSecond: 100, bytesPerSecond: 1_000, burstMs: 500 }

describe("a rate limiter", () => {
  it("allows a burst, then the rate", () => {
    const limiter = new RateLimiter(rate)
    const passed = (atMs: number): number => {
      let count = 0
      while (limiter.tryTake(0, atMs)) count++
      return count
    }
    // One more than the burst: what is under way is paid for afterwards.
    expect(passed(1_000)).toBe(51)
    expect(passed(1_000)).toBe(0)
    expect(passed(1_100)).toBe(10)
    expect(passed(1_400)).toBe(30)
    expect(passed(9_000)).toBe(51)
  })

  it("also limits bytes", () => {
    const limiter = new RateLimiter(rate)
    expect(limiter.take(500, 0)).toBe(0)
    expect(limiter.take(100, 0)).toBe(100)
    expect(limiter.take(0, 100)).toBe(0)
  })

  it("tells the time until the next message is allowed", () => {
    const limiter = new RateLimiter(rate)
    for (let i = 0; i < 50; i++) expect(limiter.take(0, 0)).toBeCloseTo(0)
    expect(limiter.take(0, 0)).toBeCloseTo(10)
    expect(limiter.take(0, 0)).toBeCloseTo(20)
    expect(limiter.take(0, 30)).toBeCloseTo(0)
  })

  it("allows no more than the burst after a long pause", () => {
    const limiter = new RateLimiter(rate)
    let count = 0
    while (limiter.tryTake(0, 1_000_000)) count++
    expect(count).toBe(51)
  })

  it("does not count refused messages", () => {
    const limiter = new RateLimiter(rate)
    expect(limiter.tryTake(2_000, 0)).toBe(true)
    for (let i = 0; i < 1_000; i++) expect(limiter.tryTake(2_000, 100)).toBe(false)
    expect(limiter.tryTake(1, 1_500)).toBe(true)
    expect(limiter.isIdle(1_500)).toBe(false)
    expect(limiter.isIdle(3_000)).toBe(true)
  })

  it("never allows more than the burst and the rate in any random run", () => {
    const random = new Prng(7)
    let worst = 0
    for (let round = 0; round < 50; round++) {
      const limiter = new RateLimiter(rate)
      const passed: Array<readonly [number, number]> = []
      let atMs = 0
      for (let i = 0; i < 400; i++) {
        atMs += random.below(20)
        const bytes = random.below(40)
        if (limiter.tryTake(bytes, atMs)) passed.push([atMs, bytes])
      }
      for (const [i, [fromMs]] of passed.entries()) {
        let [count, bytes] = [0, 0]
        for (const [untilMs, of] of passed.slice(i)) {
          count++
          bytes += of
          const ms = untilMs - fromMs + rate.burstMs
          worst = Math.max(worst, count - ms / 10, (bytes - ms) / 40)
        }
      }
    }
    // One that began within it.
    expect(worst).toBeLessThan(1.001)
  })
})
