/**
 * Quorums and safe sets of acceptors. Listing them does not scale ("9 of 13" has 715 minimal sets),
 * so they stay in the form of the group file's threshold rules. Testing a set against a rule takes
 * time linear in the size of the rule.
 *
 * Invariant: a family of sets is upward closed, so it contains every superset of its sets.
 */
import type { QuorumRule } from "quorate"

/**
 * A set of acceptors or learners as a non-negative bitmask. Bit r represents the member with rank
 * r, which is its index in the learner graph.
 */
export type Bits = number
/** A family of sets of acceptors, as a rule over their ranks. */
export type SetFamily = QuorumRule

/** Each acceptor needs one bit of a non-negative 32-bit integer. */
export const ACCEPTORS_MAX = 31

export const hasBit = (set: Bits, rank: number): boolean => ((set >>> rank) & 1) === 1

export const toRanks = (set: Bits): ReadonlyArray<number> =>
  Array.from({ length: ACCEPTORS_MAX }, (_, rank) => rank).filter((rank) => hasBit(set, rank))

export const toBits = (ranks: ReadonlyArray<number>): Bits =>
  ranks.reduce((set, rank) => set | (1 << rank), 0)

/** Returns true if the family contains the set. */
export const containsSet = ({ needed, of }: SetFamily, set: Bits): boolean => {
  let missing = needed
  for (const part of of) {
    if (missing <= 0) break
    if (typeof part === "number" ? hasBit(set, part) : containsSet(part, set)) missing--
  }
  return missing <= 0
}

/** Returns true if `set` intersects every set of the family. */
export const intersectsAll = (sets: SetFamily, set: Bits): boolean => !containsSet(sets, ~set)

/** Returns the family of the sets for which {@link intersectsAll} holds. */
export const toBlocking = ({ needed, of }: SetFamily): SetFamily => ({
  needed: of.length - needed + 1,
  of: of.map((part) => (typeof part === "number" ? part : toBlocking(part)))
})

/** Returns the acceptors that appear in the rule. */
export const getMembers = ({ of }: SetFamily): Bits =>
  of.reduce<Bits>((set, part) => set | (typeof part === "number" ? 1 << part : getMembers(part)), 0)

/** Returns a minimal subset of `set` that the family contains. The family must contain `set`. */
export const minimize = (sets: SetFamily, set: Bits): Bits =>
  toRanks(set).reduceRight((rest, rank) => {
    const smaller = rest & ~(1 << rank)
    return containsSet(sets, smaller) ? smaller : rest
  }, set)

/** Returns the union of the families. */
export const anyOf = (families: ReadonlyArray<SetFamily>): SetFamily =>
  families.length === 1 ? families[0]! : { needed: 1, of: families }

/** Returns the intersection of the families. */
export const allOf = (families: ReadonlyArray<SetFamily>): SetFamily => {
  const parts = families.flatMap<number | SetFamily>((it) =>
    it.needed === it.of.length ? it.of : it
  )
  const of = [...new Map(parts.map((part) => [JSON.stringify(part), part])).values()]
  return of.length === 1 && typeof of[0] === "object" ? of[0] : { needed: of.length, of }
}
