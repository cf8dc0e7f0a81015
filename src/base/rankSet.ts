import { assert } from "./assert.ts"
import { LIMITS } from "./limits.ts"

const WORD_BITS = 32

/**
 * A mutable set of members, each identified by its index in `QuorumSystem.members`. It is a bit set
 * that takes at most 128 bytes. Only sets of the same `size` can be combined.
 */
export class RankSet {
  /** The number of members in the group. For the number of ranks in the set, use `count`. */
  readonly size: number
  // `low` holds the bits of ranks 0 to 31, and `high` holds the remaining bits, so a small group
  // needs no array. The words are signed because V8 stores signed 32-bit integers without boxing.
  private low = 0
  private readonly high: Array<number> | undefined
  /** Invariant: equals the number of bits that are set in `low` and `high`. */
  private cardinality = 0

  /** Creates an empty set for a group of `size` members. */
  constructor(size: number) {
    assert(Number.isInteger(size) && size >= 0, "set size must be a non-negative integer")
    assert(size <= LIMITS.membersMax, "set size must not exceed membersMax")
    this.size = size
    this.high = size <= WORD_BITS ? undefined : makeZeroWords(Math.ceil(size / WORD_BITS) - 1)
  }

  /** Creates a set that contains `ranks`, for a group of `size` members. */
  static of(size: number, ranks: Iterable<number>): RankSet {
    const set = new RankSet(size)
    for (const rank of ranks) set.add(rank)
    return set
  }

  /** The number of ranks in the set. */
  get count(): number {
    return this.cardinality
  }

  /** Adds a rank. Returns false if the set already contained it. */
  add(rank: number): boolean {
    assert(this.isRank(rank), "rank must be an integer below the set size")
    if (this.has(rank)) return false
    if (rank < WORD_BITS) this.low |= 1 << rank
    else this.high![(rank >>> 5) - 1]! |= 1 << (rank & 31)
    this.cardinality++
    return true
  }

  /** Removes a rank. Returns false if the set did not contain it. */
  remove(rank: number): boolean {
    if (!this.has(rank)) return false
    if (rank < WORD_BITS) this.low &= ~(1 << rank)
    else this.high![(rank >>> 5) - 1]! &= ~(1 << (rank & 31))
    this.cardinality--
    return true
  }

  /** Returns true if the set contains `rank`. Returns false for an invalid rank, such as -1. */
  has(rank: number): boolean {
    if (!this.isRank(rank)) return false
    if (rank < WORD_BITS) return (this.low & (1 << rank)) !== 0
    return (this.high![(rank >>> 5) - 1]! & (1 << (rank & 31))) !== 0
  }

  /** Returns the number of ranks in the set that are lower than `rank`. */
  countBelow(rank: number): number {
    assert(this.isRank(rank), "rank must be an integer below the set size")
    const below = (1 << (rank & 31)) - 1
    if (rank < WORD_BITS) return popcount(this.low & below)
    const last = (rank >>> 5) - 1
    let count = popcount(this.low)
    for (let i = 0; i < last; i++) count += popcount(this.high![i]!)
    return count + popcount(this.high![last]! & below)
  }

  /** Returns an independent copy of the set. */
  clone(): RankSet {
    return new RankSet(this.size).unionWith(this)
  }

  /** Returns the ranks that are not in this set. */
  complement(): RankSet {
    const set = new RankSet(this.size)
    set.low = ~this.low & lowBitMask(this.size)
    if (set.high !== undefined) {
      for (let i = 0; i < set.high.length; i++) {
        set.high[i] = ~this.high![i]! & lowBitMask(this.size - (i + 1) * WORD_BITS)
      }
    }
    set.cardinality = this.size - this.cardinality
    return set
  }

  /** Adds the ranks of `other`, and returns this set. */
  unionWith(other: RankSet): this {
    assert(other.size === this.size, "cannot combine sets of different sizes")
    this.low |= other.low
    let count = popcount(this.low)
    if (this.high !== undefined) {
      for (let i = 0; i < this.high.length; i++) {
        count += popcount((this.high[i]! |= other.high![i]!))
      }
    }
    this.cardinality = count
    return this
  }

  /** Returns a new set with the ranks that are not in `other`. */
  minus(other: RankSet): RankSet {
    assert(other.size === this.size, "cannot combine sets of different sizes")
    const set = new RankSet(this.size)
    set.low = this.low & ~other.low
    let count = popcount(set.low)
    if (set.high !== undefined) {
      for (let i = 0; i < set.high.length; i++) {
        count += popcount((set.high[i] = this.high![i]! & ~other.high![i]!))
      }
    }
    set.cardinality = count
    return set
  }

  /** Returns true if `other` contains every rank of this set. */
  isSubsetOf(other: RankSet): boolean {
    assert(other.size === this.size, "cannot combine sets of different sizes")
    return this.high === undefined ? (this.low & ~other.low) === 0 : this.minus(other).count === 0
  }

  /** Returns the ranks in ascending order. */
  ranks(): Array<number> {
    const ranks: Array<number> = []
    pushBits(ranks, this.low, 0)
    if (this.high !== undefined) {
      for (let i = 0; i < this.high.length; i++) pushBits(ranks, this.high[i]!, (i + 1) * WORD_BITS)
    }
    return ranks
  }

  private isRank(rank: number): boolean {
    // `>>> 0` changes any value that is not an unsigned 32-bit integer, such as -1, 1.5 or NaN.
    return rank >>> 0 === rank && rank < this.size
  }
}

const makeZeroWords = (length: number): Array<number> => {
  const words: Array<number> = []
  for (let i = 0; i < length; i++) words.push(0)
  return words
}

/** Returns a word in which the lowest `count` bits are set. */
const lowBitMask = (count: number): number => (count >= WORD_BITS ? -1 : (1 << count) - 1)

/** Counts the bits that are set. @source Warren, Hacker's Delight, 5-1 */
const popcount = (word: number): number => {
  word -= (word >>> 1) & 0x55555555
  word = (word & 0x33333333) + ((word >>> 2) & 0x33333333)
  word = (word + (word >>> 4)) & 0x0f0f0f0f
  return Math.imul(word, 0x01010101) >>> 24
}

const pushBits = (ranks: Array<number>, word: number, base: number): void => {
  for (let rest = word; rest !== 0; rest &= rest - 1) {
    ranks.push(base + 31 - Math.clz32(rest & -rest))
  }
}
