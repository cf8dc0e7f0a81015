/**
 * Custom quorums, expressed as nested thresholds. This single form covers weighted voting, grids
 * and explicit lists of sets.
 */
import type { NodeId } from "../base/NodeId.ts"
import type { RankSet } from "../base/rankSet.ts"
import type { Quorum } from "./quorumPredicate.ts"

/**
 * Defines quorums as a threshold over members and nested rules. Nesting can express weighted votes,
 * grids and explicit lists of sets.
 *
 * @example
 * ```ts
 * import type { QuorumRule } from "quorate"
 *
 * // Any two of three nodes.
 * export const majority: QuorumRule = { needed: 2, of: [1, 2, 3] }
 *
 * // At least one node in each of two regions.
 * export const bothRegions: QuorumRule = {
 *   needed: 2,
 *   of: [
 *     { needed: 1, of: [1, 2] },
 *     { needed: 1, of: [3, 4] }
 *   ]
 * }
 * ```
 */
export interface QuorumRule {
  /**
   * The number of entries in {@link of} that must be satisfied, from 1 to the length of that list.
   */
  readonly needed: number
  /** Node IDs and nested rules. A node that is listed twice has two votes. */
  readonly of: ReadonlyArray<NodeId | QuorumRule>
}

/** Returns true if every threshold in the rule is satisfiable and requires at least one entry. */
export const isValidRule = ({ needed, of }: QuorumRule): boolean =>
  Number.isSafeInteger(needed) &&
  needed >= 1 &&
  needed <= of.length &&
  of.every((part) => typeof part === "number" || isValidRule(part))

/** Returns true if the members for which `includes` is true contain a quorum of the rule. */
export const satisfiesRule = (
  { needed, of }: QuorumRule,
  includes: (member: NodeId) => boolean
): boolean => {
  let missing = needed
  for (const part of of) {
    if (missing <= 0) break
    if (typeof part === "number" ? includes(part) : satisfiesRule(part, includes)) missing--
  }
  return missing <= 0
}

type RankLookup = (node: NodeId) => number

export class RuleQuorum implements Quorum {
  readonly name: string
  readonly sizeMin: number
  private readonly rule: QuorumRule
  private readonly rank: RankLookup

  constructor(name: string, rule: QuorumRule, rank: RankLookup) {
    this.name = name
    this.sizeMin = computeSizeMin(rule)
    this.rule = rule
    this.rank = rank
  }

  has(set: RankSet): boolean {
    return satisfiesRule(this.rule, (node) => set.has(this.rank(node)))
  }
}

/** Returns the members that appear in a rule, including duplicates. */
export const listRuleMembers = ({ of }: QuorumRule): ReadonlyArray<NodeId> =>
  of.flatMap((part) => (typeof part === "number" ? part : listRuleMembers(part)))

/** Returns a lower bound on the size of a quorum, which is exact if no member appears twice. */
const computeSizeMin = (rule: QuorumRule): number => {
  const members = listRuleMembers(rule)
  const sizes = rule.of.map((part) => (typeof part === "number" ? 1 : computeSizeMin(part)))
  const smallest = sizes.sort((a, b) => a - b).slice(0, rule.needed)
  return new Set(members).size === members.length
    ? smallest.reduce((sum, size) => sum + size, 0)
    : smallest.at(-1)!
}

/** Returns the rule for the sets that intersect every quorum of the given rule. */
export const toBlockingRule = ({ needed, of }: QuorumRule): QuorumRule => ({
  needed: of.length - needed + 1,
  of: of.map((part) => (typeof part === "number" ? part : toBlockingRule(part)))
})
