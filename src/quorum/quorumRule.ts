/**
 * Quorums that a group names. Weights, grids and lists of sets are all rules of one form, as the
 * tests of this file show.
 */
import type { NodeId } from "../base/NodeId.ts"
import type { NodeSet } from "../base/nodeSet.ts"
import type { Quorum } from "./QuorumSystem.ts"

export interface QuorumRule {
  /** So many of the parts make a quorum. */
  readonly needed: number
  /** Members, and rules of their own. A member that stands here twice has two votes. */
  readonly of: ReadonlyArray<NodeId | QuorumRule>
}

/** True if a quorum of the rule exists, and has a member. */
export const isRule = ({ needed, of }: QuorumRule): boolean =>
  Number.isSafeInteger(needed) &&
  needed >= 1 &&
  needed <= of.length &&
  of.every((part) => typeof part === "number" || isRule(part))

type RankOf = (node: NodeId) => number

export class RuledQuorum implements Quorum {
  readonly name: string
  readonly needed: number
  private readonly rule: QuorumRule
  private readonly rank: RankOf

  constructor(name: string, rule: QuorumRule, rank: RankOf) {
    this.name = name
    this.needed = sizeMin(rule)
    this.rule = rule
    this.rank = rank
  }

  has(set: NodeSet): boolean {
    return this.holds(this.rule, set)
  }

  private holds({ needed, of }: QuorumRule, set: NodeSet): boolean {
    let count = 0
    for (const part of of) {
      const holds = typeof part === "number" ? set.has(this.rank(part)) : this.holds(part, set)
      if (holds && ++count >= needed) return true
    }
    return false
  }
}

/** Returns the members in a rule, each as often as it stands there. */
export const membersIn = ({ of }: QuorumRule): ReadonlyArray<NodeId> =>
  of.flatMap((part) => (typeof part === "number" ? part : membersIn(part)))

/** Returns a size that no quorum is below. It is the smallest one's if no member stands twice. */
const sizeMin = (rule: QuorumRule): number => {
  const members = membersIn(rule)
  const sizes = rule.of.map((part) => (typeof part === "number" ? 1 : sizeMin(part)))
  const smallest = sizes.sort((a, b) => a - b).slice(0, rule.needed)
  return new Set(members).size === members.length
    ? smallest.reduce((sum, size) => sum + size, 0)
    : smallest.at(-1)!
}

/** Returns the rule for the sets that intersect every quorum of the given rule. */
export const meeting = ({ needed, of }: QuorumRule): QuorumRule => ({
  needed: of.length - needed + 1,
  of: of.map((part) => (typeof part === "number" ? part : meeting(part)))
})
