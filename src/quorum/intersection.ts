/**
 * Decides whether the quorums of some rules always intersect. Listing the quorums is infeasible,
 * because the rule "21 of 31" alone has 44 million minimal quorums.
 *
 * Instead, a backtracking search tries to build quorums that do not intersect. It takes the members
 * one at a time, and *assigns* each member to be inside or outside each quorum. What a rule still
 * requires after some assignments is its *residual*. For example, once node 1 is inside, the
 * residual of "2 of {1, 2, 3}" is "1 of {2, 3}". Different assignments often leave the same
 * residuals, and the search explores each combination of residuals only once. Simple thresholds,
 * and thresholds over organizations that have their own thresholds, thus take polynomial time.
 *
 * The general problem is NP-complete, so the search has a budget. It answers "unknown" when the
 * budget runs out, and never guesses.
 *
 * @source Bryant, Graph-based algorithms for Boolean function manipulation, 1986
 */
import type { NodeId } from "../base/NodeId.ts"
import { type QuorumRule, toBlockingRule } from "./quorumRule.ts"

/**
 * A limit on the total work of one or more calls to {@link findDisjointQuorums}.
 * @inline
 */
export interface IntersectionBudget {
  /** The remaining work, which is roughly the number of rule entries that may still be visited. */
  remaining: number
}

/**
 * A rule in which each entry of `of` counts with the weight at the same index, or else once.
 * @inline
 */
export interface WeightedRule extends QuorumRule {
  readonly weights?: ReadonlyArray<number> | undefined
}

const sumWeights = ({ of, weights }: WeightedRule): number =>
  weights?.reduce((sum, weight) => sum + weight, 0) ?? of.length

/** The fixed cost of visiting a rule or a combination of residuals. */
const STEP_COST = 16

const SATISFIED: QuorumRule = { needed: 0, of: [] }
const UNSATISFIABLE: QuorumRule = { needed: 1, of: [] }

/** Returns what `rule` still requires once `node` is known to be inside or outside the set. */
const assign = (rule: WeightedRule, node: NodeId, isIn: boolean, budget: IntersectionBudget) => {
  budget.remaining -= STEP_COST + rule.of.length
  let { needed } = rule
  const of: Array<NodeId | QuorumRule> = []
  const weights: Array<number> | undefined = rule.weights && []
  for (let i = 0; i < rule.of.length; i++) {
    const part = rule.of[i]!
    const weight = rule.weights?.[i] ?? 1
    let rest: NodeId | QuorumRule = part
    if (typeof part !== "number") rest = assign(part, node, isIn, budget)
    else if (part === node) rest = isIn ? SATISFIED : UNSATISFIABLE
    if (rest === SATISFIED) needed -= weight
    else if (rest !== UNSATISFIABLE) {
      of.push(rest)
      weights?.push(weight)
    }
  }
  const residual: WeightedRule = { needed, of, weights }
  return needed <= 0 ? SATISFIED : needed > sumWeights(residual) ? UNSATISFIABLE : residual
}

/** What a rule still requires after the first few members in the search order are assigned. */
interface Residual {
  readonly id: number
  readonly rule: QuorumRule
  /** The residuals if the next member is inside or outside the quorum, computed on first use. */
  inside?: Residual
  outside?: Residual
}

/**
 * Looks for one quorum of each rule such that no member is in all of these quorums. Every member
 * must be excluded from at least one quorum. Adding a member never invalidates a quorum, so the
 * search only has to try excluding each member from exactly one.
 *
 * @returns for each member in `order`, the index of the rule whose quorum excludes the member; or
 * `undefined` if no such quorums exist or the budget ran out
 */
const findExclusions = (
  order: ReadonlyArray<NodeId>,
  rules: ReadonlyArray<QuorumRule>,
  budget: IntersectionBudget
): ReadonlyArray<number> | undefined => {
  const residuals = new Map<string, Residual>()
  const residualOf = (at: number, rule: QuorumRule): Residual => {
    const key = `${at} ${JSON.stringify(rule)}`
    if (!residuals.has(key)) residuals.set(key, { id: residuals.size, rule })
    return residuals.get(key)!
  }
  const getSuccessor = (residual: Residual, at: number, side: "inside" | "outside"): Residual => {
    const isIn = side === "inside"
    return (residual[side] ??= residualOf(at + 1, assign(residual.rule, order[at]!, isIn, budget)))
  }
  const visited = new Set<string>()
  const excludedFrom: Array<number> = []
  const search = (at: number, current: ReadonlyArray<Residual>): boolean => {
    budget.remaining -= STEP_COST
    if (budget.remaining < 0 || current.some(({ rule }) => rule === UNSATISFIABLE)) return false
    if (at === order.length) return true
    const key = current.map(({ id }) => id).join()
    if (visited.has(key)) return false
    visited.add(key)
    return current.some((_, excluded) => {
      excludedFrom[at] = excluded
      const next = current.map((residual, i) =>
        getSuccessor(residual, at, i === excluded ? "outside" : "inside")
      )
      return search(at + 1, next)
    })
  }
  const first = rules.map((rule) => residualOf(0, rule))
  return search(0, first) ? excludedFrom : undefined
}

/** Returns the paths at which a member appears in a rule. */
const listPaths = ({ of }: QuorumRule, node: NodeId, path = ""): string =>
  of
    .map((part, i) => {
      if (typeof part === "number") return part === node ? `${path};` : ""
      return listPaths(part, node, `${path}${i}.`)
    })
    .join("")

/**
 * Checks quorum intersection by searching for a counterexample: one quorum of each rule, such that
 * the members they all share do not satisfy `common`. With a single rule, it searches for a quorum
 * of that rule that does not satisfy `common`.
 *
 * @param members all members that appear in the rules
 * @param rules the rules whose quorums must intersect
 * @param common the rule that the intersection must satisfy, such as `{ needed: 1, of: members }`
 * @param budget limits the search, by default to 12 million steps or about one second. Pass the
 * same budget to several searches to limit their total work.
 * @returns the counterexample, whose quorums need not be minimal; `undefined` if the quorums always
 * intersect; or `"unknown"` if the budget ran out
 */
export const findDisjointQuorums = <Rules extends ReadonlyArray<WeightedRule>>(
  members: ReadonlyArray<NodeId>,
  rules: readonly [...Rules],
  common: WeightedRule,
  budget: IntersectionBudget = { remaining: 12_000_000 }
): { readonly [Rule in keyof Rules]: ReadonlyArray<NodeId> } | undefined | "unknown" => {
  // Assigning the members of one nested rule together keeps the number of residuals small.
  const order = members
    .map((node) => ({
      node,
      paths: [...rules, common].map((rule) => listPaths(rule, node)).join("|")
    }))
    .sort((a, b) => (a.paths < b.paths ? -1 : a.paths > b.paths ? 1 : a.node - b.node))
    .map(({ node }) => node)
  // The shared members fail to satisfy `common` exactly when the remaining members form a blocking
  // set for `common`. With the blocking rule as one more rule, a counterexample is therefore a
  // choice of quorums that have no member in common, which is what `findExclusions` searches for.
  const needed = sumWeights(common) - common.needed + 1
  const blocking: WeightedRule = { ...toBlockingRule(common), needed, weights: common.weights }
  const found = findExclusions(order, [...rules.toReversed(), blocking], budget)
  if (found === undefined) return budget.remaining < 0 ? "unknown" : undefined
  const quorums = rules.map((_, i) =>
    order.filter((_, at) => found[at] !== rules.length - 1 - i).sort((a, b) => a - b)
  )
  return quorums as { readonly [Rule in keyof Rules]: ReadonlyArray<NodeId> }
}
