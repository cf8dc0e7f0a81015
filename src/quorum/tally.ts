/**
 * Counts votes by value, so that a quorum can be tested against the members that agree.
 *
 * Each author has at most one vote in a tally. A Byzantine member therefore cannot be counted for
 * two values, and the size of a tally is bounded by the number of members. Authors are identified
 * by rank.
 */
import { assert } from "../base/assert.ts"
import { bytesEqual } from "../base/bytes.ts"
import { RankSet } from "../base/rankSet.ts"

/**
 * A value that votes or replies can agree on, as returned by `agreeOn` and by the key function of
 * `Quorum.matching`. Byte arrays and tuples are compared by content.
 */
export type VoteValue = string | number | bigint | boolean | Uint8Array | ReadonlyArray<VoteValue>

/** The maximum nesting depth of a comparison. Deeper tuples are compared by identity. */
const DEPTH_MAX = 64
/** The maximum number of elements in a comparison. Larger tuples are compared by identity. */
const ELEMENTS_MAX = 1_048_576

export interface RankedVote<V> {
  readonly rank: number
  readonly vote: V
}

/** The votes for one value. */
export interface TallyGroup<V> {
  /** The value of the first vote. */
  readonly value: VoteValue
  /** The ranks of the authors. This is a live set that callers must not modify. */
  readonly voters: RankSet
  readonly count: number
  /**
   * A bitmask of the `agreed` handlers that have already run for this value. The protocol engine
   * sets these bits, so that each handler runs only once when a quorum agrees on the value.
   */
  firedRules: number
  /**
   * In a threshold-signed phase, the group's signature of this value, which the engine sets. It is
   * `"pending"` while the host is combining the votes' shares.
   */
  thresholdSignature?: Uint8Array | "pending" | undefined
  /** The hash of `value`, once the engine has needed it. */
  digest?: string
  /** Returns the votes in rank order. */
  votes(): ReadonlyArray<RankedVote<V>>
}

/**
 * The votes for one step of a protocol (one instance, phase and round), grouped by value. Only an
 * author's first vote counts. A linear search for a value is sufficient, because there are never
 * more distinct values than authors.
 */
export class Tally<V> {
  private readonly size: number
  private readonly byRank: RankMap<V>
  private readonly byValue: Array<VoteGroup<V>> = []

  /** @param size the number of members */
  constructor(size: number) {
    this.size = size
    this.byRank = new RankMap(size)
  }

  /**
   * Counts a vote and returns its group. A second vote from the same author is not counted: it is a
   * `"duplicate"` if it has the same value as the first vote, and an `"equivocation"` otherwise.
   */
  add(rank: number, value: VoteValue, vote: V): TallyGroup<V> | "duplicate" | "equivocation" {
    if (!this.byRank.add(rank, vote)) {
      return valuesEqual(this.findGroup(rank).value, value) ? "duplicate" : "equivocation"
    }
    const groups = this.byValue
    for (let i = 0; i < groups.length; i++) {
      const group = groups[i]!
      if (valuesEqual(group.value, value)) {
        group.voters.add(rank)
        return group
      }
    }
    const group = new VoteGroup(value, this.byRank, this.size)
    group.voters.add(rank)
    groups.push(group)
    return group
  }

  /** Removes an author's vote after a vote in a higher round has superseded it. */
  remove(rank: number): void {
    if (!this.byRank.members.has(rank)) return
    const group = this.findGroup(rank)
    group.voters.remove(rank)
    this.byRank.remove(rank)
    if (group.count === 0) this.byValue.splice(this.byValue.indexOf(group), 1)
  }

  /** Returns an author's vote, if there is one. */
  getVote(rank: number): V | undefined {
    return this.byRank.get(rank)
  }

  /** The number of votes for all values. */
  get count(): number {
    return this.byRank.members.count
  }
  /** The ranks of all authors. Callers must not modify the set. */
  get voters(): RankSet {
    return this.byRank.members
  }

  /** The groups, in the order in which their first votes arrived. */
  get groups(): ReadonlyArray<TallyGroup<V>> {
    return this.byValue
  }

  /** Returns the votes for all values, in rank order. */
  all(): ReadonlyArray<RankedVote<V>> {
    return toRankedVotes(this.byRank, this.byRank.members)
  }

  private findGroup(rank: number): VoteGroup<V> {
    const group = this.byValue.find((candidate) => candidate.voters.has(rank))
    assert(group !== undefined, "every vote must belong to a group of the tally")
    return group
  }
}

class VoteGroup<V> implements TallyGroup<V> {
  readonly value: VoteValue
  readonly voters: RankSet
  firedRules = 0
  private readonly byRank: RankMap<V>

  constructor(value: VoteValue, votes: RankMap<V>, size: number) {
    this.value = value
    this.voters = new RankSet(size)
    this.byRank = votes
  }

  get count(): number {
    return this.voters.count
  }

  votes(): ReadonlyArray<RankedVote<V>> {
    return toRankedVotes(this.byRank, this.voters)
  }
}

const toRankedVotes = <V>(votes: RankMap<V>, voters: RankSet): ReadonlyArray<RankedVote<V>> =>
  voters.ranks().map((rank) => ({ rank, vote: votes.get(rank)! }))

/**
 * Compares byte arrays by content, tuples element by element, and other values with `Object.is`.
 * NaN therefore equals NaN, but 0 differs from -0 and 1 differs from 1n. A tuple that exceeds
 * {@link DEPTH_MAX} or {@link ELEMENTS_MAX} equals only itself. This function never throws.
 */
export const valuesEqual = (a: VoteValue, b: VoteValue): boolean => {
  if (Object.is(a, b)) return true
  if (typeof a !== "object" || typeof b !== "object") return false
  try {
    return compare(a, b, 0, ELEMENTS_MAX) >= 0
  } catch {
    // A proxy or a getter threw.
    return false
  }
}

/**
 * Compares two values, visiting at most `budget` elements. Returns the remaining budget if they are
 * equal, or a negative number if they differ or exceed a limit.
 */
const compare = (a: VoteValue, b: VoteValue, depth: number, budget: number): number => {
  if (Object.is(a, b)) return budget - 1
  if (a instanceof Uint8Array) return b instanceof Uint8Array && bytesEqual(a, b) ? budget - 1 : -1
  if (!Array.isArray(a) || !Array.isArray(b)) return -1
  if (a.length !== b.length || depth === DEPTH_MAX) return -1
  for (let i = 0; i < a.length && budget >= 0; i++) budget = compare(a[i], b[i], depth + 1, budget)
  return budget - 1
}

/** A sparse map from ranks to values. It stores the values contiguously, in rank order. */
export class RankMap<V> {
  /** The ranks that have a value. Callers must not modify the set. */
  readonly members: RankSet
  /** Invariant: `values[members.countBelow(rank)]` is the value of `rank`. */
  readonly values: Array<V> = []

  constructor(size: number) {
    this.members = new RankSet(size)
  }

  get(rank: number): V | undefined {
    return this.members.has(rank) ? this.values[this.members.countBelow(rank)] : undefined
  }

  /** Adds a value. Returns false and keeps the existing value if `rank` already has one. */
  add(rank: number, value: V): boolean {
    if (!this.members.add(rank)) return false
    const index = this.members.countBelow(rank)
    const values = this.values
    // `splice` would be slower, because it allocates the array that it returns.
    values.push(value)
    for (let i = values.length - 1; i > index; i--) values[i] = values[i - 1]!
    values[index] = value
    return true
  }

  remove(rank: number): void {
    if (!this.members.has(rank)) return
    this.values.splice(this.members.countBelow(rank), 1)
    this.members.remove(rank)
  }
}
