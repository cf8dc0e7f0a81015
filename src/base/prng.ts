import { assert } from "./assert.ts"

const UINT32_RANGE = 4_294_967_296

/**
 * A seeded pseudorandom number generator. It uses only 32-bit integer arithmetic, so a seed yields
 * the same sequence on every machine. It is not cryptographically secure.
 *
 * The algorithm is sfc32, which combines a chaotic state with a counter that guarantees a period of
 * at least 2^32. The seed is expanded by splitmix32 with the MurmurHash3 finalizer.
 *
 * @source Doty-Humphrey, PractRand 0.95 (sfc32); Steele, Lea and Flood, OOPSLA 2014 (SplitMix)
 */
export class Prng {
  private a: number
  private b: number
  private c: number
  private counter = 1

  /** @param seed any safe integer */
  constructor(seed: number) {
    assert(Number.isSafeInteger(seed), "seed must be a safe integer")
    let state = 0
    const spread = (word: number): number => {
      state = (state + 0x9e3779b9 + word) | 0
      let z = state
      z = Math.imul(z ^ (z >>> 16), 0x85ebca6b)
      z = Math.imul(z ^ (z >>> 13), 0xc2b2ae35)
      return z ^ (z >>> 16)
    }
    this.a = spread(seed | 0)
    // Round down rather than truncate, so that the seeds -1 and 2^32 - 1 yield different states.
    this.b = spread(Math.floor(seed / UINT32_RANGE) | 0)
    this.c = spread(0)
    // Discard the first outputs, which are poorly mixed.
    for (let i = 0; i < 15; i++) this.next()
  }

  /** Returns a uniformly distributed integer in [0, n), where `n` is from 1 to 2^32. */
  below(n: number): number {
    assert(
      Number.isInteger(n) && n >= 1 && n <= UINT32_RANGE,
      "bound must be an integer in [1, 2^32]"
    )
    // `word % n` would favor small results unless n divides 2^32. To avoid that bias, discard the
    // words at or above the largest multiple of n (rejection sampling).
    const unbiasedLimit = UINT32_RANGE - (UINT32_RANGE % n)
    let word = this.next()
    while (word >= unbiasedLimit) word = this.next()
    return word % n
  }

  /** Returns true with probability `perMille` / 1,000. It advances the generator even for 0. */
  chance(perMille: number): boolean {
    assert(perMille >= 0 && perMille <= 1000, "probability must be between 0 and 1,000 per mille")
    return this.below(1000) < perMille
  }

  pick<T>(items: ReadonlyArray<T>): T {
    assert(items.length > 0, "cannot pick from an empty array")
    return items[this.below(items.length)]!
  }

  shuffled<T>(items: ReadonlyArray<T>): Array<T> {
    const order = [...items]
    for (let i = order.length - 1; i > 0; i--) {
      const j = this.below(i + 1)
      ;[order[i], order[j]] = [order[j]!, order[i]!]
    }
    return order
  }

  /** Returns an independent generator. */
  fork(): Prng {
    return new Prng(this.below(2_097_152) * UINT32_RANGE + this.next())
  }

  bytes(n: number): Uint8Array {
    const bytes = new Uint8Array(n)
    for (let i = 0; i < n; i++) bytes[i] = this.next() >>> 24
    return bytes
  }

  /** Returns an integer in [0, 2^32). */
  private next(): number {
    const sum = (((this.a + this.b) | 0) + this.counter) | 0
    this.counter = (this.counter + 1) | 0
    this.a = this.b ^ (this.b >>> 9)
    this.b = (this.c + (this.c << 3)) | 0
    this.c = (((this.c << 21) | (this.c >>> 11)) + sum) | 0
    return sum >>> 0
  }
}
