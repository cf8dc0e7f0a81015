/**
 * Quorum systems: which sets of a group's members are sufficient to act.
 *
 * A quorum is a monotone predicate over sets of members rather than a count. A protocol that is
 * written against `quorum`, `oneCorrect` and `blocking` therefore works with any group size, fault
 * model or trust assumption.
 *
 * Start reading src/quorum here. These modules define and validate quorums:
 * - FaultModel.ts computes the thresholds for crash faults and Byzantine faults.
 * - quorumRule.ts expresses custom quorums as nested thresholds.
 * - learners.ts derives the rules of groups with learners.
 * - intersection.ts verifies that the quorums of such rules intersect.
 *
 * These modules use quorums:
 * - tally.ts groups votes (Vote.ts) by value, for both nodes and clients.
 * - Policy.ts combines the nodes' replies into a call's result, and correctable.ts adds preliminary
 *   results.
 * - Ballot.ts partitions ballot numbers among the members.
 * - clusterClock.ts derives a shared time from the members' clocks.
 */
import { assert } from "../base/assert.ts"
import { LIMITS } from "../base/limits.ts"
import { isNodeId, type NodeId } from "../base/NodeId.ts"
import { RankSet } from "../base/rankSet.ts"
import {
  type FaultModel,
  getBlockingSize,
  getFaultsMax,
  getOneCorrectSize,
  getQuorumSize
} from "./FaultModel.ts"
import { findDisjointQuorums } from "./intersection.ts"
import { getOneCorrectRule, getQuorumRule, type Learners } from "./learners.ts"
import type { Quorum } from "./quorumPredicate.ts"
import { type QuorumRule, RuleQuorum, toBlockingRule } from "./quorumRule.ts"

/**
 * The maximum weight of a member, which keeps all sums of weights exact. A group file with a
 * larger weight is rejected.
 */
export const WEIGHT_MAX = 2 ** 42

/**
 * Custom quorum rules, keyed by the name that protocols and clients use to look them up.
 * @inline
 */
export interface QuorumRules {
  readonly [name: string]: QuorumRule
}

/**
 * A group's members, and the quorums that follow from its fault model. Handlers read it from
 * `context.system`. In the formulas for its properties, n is `totalWeight` and f is `faults`.
 * Every member has a weight of 1 unless the group file assigns weights, such as stakes. A number of
 * members in these formulas then stands for the sum of their weights.
 *
 * The formulas do not apply to a group with learners. Such a group has one *view* of the quorum
 * system for each learner, with quorums that follow from that learner's rules.
 *
 * @source Malkhi and Reiter, Byzantine Quorum Systems, 1998
 * @example
 * ```ts
 * import type { NodeId, QuorumSystem } from "quorate"
 *
 * // Rotates the primary through the members, as PBFT does.
 * export const getPrimary = (view: number, system: QuorumSystem): NodeId =>
 *   system.member(view % system.size)
 * ```
 */
export interface QuorumSystem {
  /** The members' IDs in ascending order. A member's rank is its index in this array. */
  readonly members: ReadonlyArray<NodeId>
  /** The number of members. */
  readonly size: number
  /**
   * The total weight of the faulty members that the group tolerates. It is a number of members only
   * if the group has no weights, so use {@link oneCorrect} instead of counting to f + 1.
   */
  readonly faults: number
  /** The sum of all members' weights. Without weights, it equals {@link size}. */
  readonly totalWeight: number
  /** Whether some member has a weight other than 1. */
  readonly isWeighted: boolean
  /** Returns a member's weight, which is 1 by default, or 0 if the node is not a member. */
  readonly weightOf: (node: NodeId) => number
  /**
   * Returns true if the nodes are, or contain, a quorum. Duplicates and non-members are ignored.
   *
   * @param quorum the quorum to test for, by default {@link quorum}
   * @example
   * ```ts
   * import type { NodeId, QuorumSystem } from "quorate"
   *
   * // Accepts a claim if at least one of its authors must be correct.
   * export const isCredible = (authors: ReadonlyArray<NodeId>, system: QuorumSystem): boolean =>
   *   system.isQuorum(authors, system.oneCorrect)
   * ```
   */
  readonly isQuorum: (nodes: Iterable<NodeId>, quorum?: Quorum) => boolean
  /** Whether the group tolerates crash faults or Byzantine faults. */
  readonly model: FaultModel
  /**
   * The standard quorum: a majority in a crash-tolerant group, or more than (n + f) / 2 members in
   * a Byzantine group, which is 2f + 1 of 3f + 1. Any two quorums intersect, and in a Byzantine
   * group their intersection contains a correct member.
   */
  readonly quorum: Quorum
  /**
   * Any set that must contain a correct member: one member in a crash-tolerant group, or f + 1
   * members in a Byzantine group. Byzantine members alone cannot form such a set.
   */
  readonly oneCorrect: Quorum
  /**
   * Any set that intersects every {@link quorum}. If every member of a blocking set rejects a
   * value, no quorum can accept that value.
   */
  readonly blocking: Quorum
  /** The set of all members. */
  readonly all: Quorum
  /**
   * Returns the quorum that the group file defines under this name, in `quorums` or `learners`.
   * Handlers read the quorums that their protocol declares from `quorums` instead.
   *
   * @param fallback the result if the group file does not define the name
   * @throws RangeError if the name is not defined and there is no `fallback`
   */
  readonly named: (name: string, fallback?: Quorum) => Quorum
  /** The custom quorum rules from the group file's `quorums`. */
  readonly rules: QuorumRules
  /** Returns a member's index in {@link members}, or -1 if the node is not a member. */
  readonly rank: (node: NodeId) => number
  /**
   * Returns the member with the given rank.
   *
   * @throws if `rank` is not an integer from 0 to `size - 1`
   */
  readonly member: (rank: number) => NodeId
  /**
   * The group's learners, and the conditions under which they must agree. Absent if all parties
   * share the same trust assumptions.
   */
  readonly learners?: Learners
  /**
   * The learner to which {@link quorum}, {@link oneCorrect} and {@link blocking} refer. Absent in a
   * group without learners, and in the view that {@link merged} returns.
   */
  readonly learner?: string
  /**
   * Returns the quorum system under the named learner's trust assumptions.
   *
   * @throws if the group has no such learner
   */
  readonly forLearner: (learner: string) => QuorumSystem
  /**
   * Returns the view that serves all learners at once, which is the view that nodes use. A set is a
   * {@link quorum} in this view if it is a quorum of at least one learner. The view is safe as long
   * as the assumptions of at least one learner hold.
   *
   * Returns `undefined` if the group has no learners, or if Quorate cannot prove that the view is
   * safe. The proof requires any two quorums, even of different learners, to share a correct node
   * under each failure assumption (`while` rule) in the group file.
   */
  readonly merged: () => QuorumSystem | undefined
}

type LearnerView = Pick<QuorumSystem, "quorum" | "oneCorrect" | "blocking" | "faults" | "learner">

/**
 * Creates a group's quorum system.
 *
 * @param members distinct node IDs, whose total weight must be at least `getMembersMin(model, f)`
 * @param f the faulty weight to tolerate, by default as much as the total weight allows
 * @param learners if present, their rules replace the thresholds that follow from `f`, and the
 * result is the first learner's view
 * @param getWeight returns a member's weight, which must be 1 in a group with learners
 */
export const makeQuorumSystem = (
  members: ReadonlyArray<NodeId>,
  model: FaultModel,
  f?: number,
  rules: QuorumRules = {},
  learners?: Learners,
  getWeight: (member: NodeId) => number = () => 1
): QuorumSystem => {
  const sorted = members.toSorted((a, b) => a - b)
  const size = sorted.length
  assert(size <= LIMITS.membersMax, "group size must not exceed membersMax")
  assert(sorted.every(isNodeId), "every member must be a valid node ID")
  const ranks = new Map(sorted.map((node, rank) => [node, rank]))
  assert(ranks.size === size, "duplicate member")
  const rank = (node: NodeId) => ranks.get(node) ?? -1
  const weights = sorted.map(getWeight)
  assert(weights.every(isWeight), "every weight must be an integer from 1 to WEIGHT_MAX")
  const totalWeight = weights.reduce((sum, weight) => sum + weight, 0)
  const isWeighted = totalWeight > size
  assert(!isWeighted || learners === undefined, "a group with learners must not have weights")
  const toQuorum = (name: string, rule: QuorumRule) => new RuleQuorum(name, rule, rank)
  const named = new Map(
    Array.from(getNamedRules({ rules, learners }), ([name, rule]) => [name, toQuorum(name, rule)])
  )
  // Merging requires an intersection check, which can take a second for complex rules. The merged
  // view is therefore computed on first use.
  let merged: { readonly view: QuorumSystem | undefined } | undefined
  const withView = (view: LearnerView): QuorumSystem =>
    Object.freeze({
      members: Object.freeze(sorted),
      size,
      model,
      rules,
      rank,
      totalWeight,
      isWeighted,
      weightOf: (node: NodeId) => weights[rank(node)] ?? 0,
      isQuorum: (nodes: Iterable<NodeId>, quorum = view.quorum) => {
        const set = new RankSet(size)
        for (const node of nodes) {
          const at = rank(node)
          if (at >= 0) set.add(at)
        }
        return quorum.has(set)
      },
      ...view,
      all: makeThresholdQuorum("all", size, size),
      named: (name: string, fallback?: Quorum) => {
        const quorum = named.get(name) ?? fallback
        if (quorum !== undefined) return quorum
        throw new RangeError(`unknown quorum "${name}": add it to "quorums" in the group file`)
      },
      member: (rank: number) => {
        const node = sorted[rank]
        assert(node !== undefined, "rank must be an integer below the group size")
        return node
      },
      ...(learners && { learners }),
      forLearner: (learner: string) => {
        const system = views.get(learner)
        assert(system !== undefined, "learner must belong to the group")
        return system
      },
      merged: () => (merged ??= { view: mergedView() }).view
    })
  const makeLearnerView = (learners: Learners, learner?: string): QuorumSystem => {
    const rule = getQuorumRule(learners, learner)
    const oneCorrect = toQuorum("oneCorrect", getOneCorrectRule(learners, learner))
    return withView({
      quorum: toQuorum("quorum", rule),
      oneCorrect,
      blocking: toQuorum("blocking", toBlockingRule(rule)),
      faults: oneCorrect.sizeMin - 1,
      ...(learner !== undefined && { learner })
    })
  }
  const mergedView = (): QuorumSystem | undefined => {
    if (learners === undefined) return undefined
    const mergedRule = getQuorumRule(learners)
    const intersect =
      findDisjointQuorums(sorted, [mergedRule, mergedRule], getOneCorrectRule(learners)) ===
      undefined
    return intersect ? makeLearnerView(learners) : undefined
  }
  const views = new Map(
    Object.keys(learners?.named ?? {}).map((learner) => [
      learner,
      makeLearnerView(learners!, learner)
    ])
  )
  const [first] = views.values()
  return first ?? withView(makeUniformView(model, weights, totalWeight, f))
}

const isWeight = (weight: number): boolean =>
  Number.isInteger(weight) && weight >= 1 && weight <= WEIGHT_MAX

/** @throws RangeError unless a `weights` option has one valid weight for each node */
export const checkWeights = (weights: ReadonlyArray<number>, nodes: number): void => {
  if (weights.length === nodes && weights.every(isWeight)) return
  throw new RangeError(
    `invalid weights [${weights.join(", ")}]: expected an integer from 1 to ` +
      `${WEIGHT_MAX} for each of the ${nodes} nodes`
  )
}

/** Returns the total weight of distinct nodes. */
export const sumWeights = (system: QuorumSystem, nodes: Iterable<NodeId>): number =>
  [...nodes].reduce((sum, node) => sum + system.weightOf(node), 0)

/** Returns the threshold quorums of a group without learners. */
const makeUniformView = (
  model: FaultModel,
  weights: ReadonlyArray<number>,
  n: number,
  f = getFaultsMax(model, n)
): LearnerView => ({
  quorum: makeWeightedQuorum("quorum", weights, getQuorumSize(model, n, f)),
  oneCorrect: makeWeightedQuorum("oneCorrect", weights, getOneCorrectSize(model, n, f)),
  blocking: makeWeightedQuorum("blocking", weights, getBlockingSize(model, n, f)),
  faults: f
})

/** Returns the group file's custom rules and its learners' quorum rules, by name. */
const getNamedRules = ({
  rules,
  learners
}: Pick<QuorumSystem, "rules"> & { readonly learners?: Learners | undefined }) =>
  new Map([
    ...Object.entries(rules),
    ...Object.entries(learners?.named ?? {}).map(([name, { quorum }]) => [name, quorum] as const)
  ])

/**
 * Checks that the named quorums always have a common member, which must be a correct member in a
 * Byzantine group. Returns `undefined` if they do. Otherwise, returns an error message that shows a
 * counterexample or states that the rules are too complex to check.
 *
 * @param sizes the weights that quorums without a rule need. Any other name is the standard quorum.
 */
export const checkIntersection = (
  system: QuorumSystem,
  names: ReadonlyArray<string>,
  sizes?: ReadonlyMap<string, number>
): string | undefined => {
  const { members, model, faults, totalWeight, isWeighted, rules, learners, learner } = system
  const weights = isWeighted ? members.map(system.weightOf) : undefined
  const namedRules = getNamedRules({ rules, learners })
  const ruleOf = (name: string) =>
    namedRules.get(name) ??
    (learners
      ? getQuorumRule(learners, learner)
      : {
          needed: sizes?.get(name) ?? getQuorumSize(model, totalWeight, faults),
          of: members,
          weights
        })
  const common =
    learners === undefined
      ? { needed: getOneCorrectSize(model, totalWeight, faults), of: members, weights }
      : getOneCorrectRule(learners, learner)
  // Large enough thresholds always intersect, and a search over many weights could be slow.
  const excluded = names.reduce((sum, name) => sum + totalWeight - ruleOf(name).needed, 0)
  const areThresholds = !learners && !names.some((name) => namedRules.has(name))
  if (areThresholds && totalWeight - excluded >= common.needed) return undefined
  const counterexample = findDisjointQuorums(members, names.map(ruleOf), common)
  if (counterexample === undefined) return undefined
  if (counterexample === "unknown")
    return (
      "failed to verify quorum intersection: the rules for " +
      `"${names.join('" and "')}" are too complex`
    )
  let gap = "do not intersect"
  if (learners !== undefined || (isWeighted && common.needed > 1))
    gap += " in a node that is guaranteed to be correct"
  else if (common.needed > 1)
    gap = `intersect in at most ${common.needed - 1} of the required ${common.needed} nodes`
  const sets = names.map((name, i) => `the "${name}" quorum {${counterexample[i]!.join(", ")}}`)
  return `${sets.join(" and ")} ${gap}`
}

/**
 * Returns the highest value that every member of some quorum has reached, as Raft computes its
 * commit index. Returns `undefined` if the members that have a value do not form a quorum.
 *
 * @param values pairs of a rank and that member's value
 */
export const getQuorumValue = (
  quorum: Quorum,
  size: number,
  values: Iterable<readonly [number, number]>
): number | undefined => {
  const members = new RankSet(size)
  for (const [rank, value] of [...values].sort(([, a], [, b]) => b - a)) {
    members.add(rank)
    if (quorum.has(members)) return value
  }
  return undefined
}

/** Creates a quorum of any `needed` members. It is unsatisfiable if `needed` exceeds `size`. */
export const makeThresholdQuorum = (name: string, size: number, needed: number): Quorum =>
  new ThresholdQuorum(name, size, needed)

class ThresholdQuorum implements Quorum {
  readonly name: string
  readonly sizeMin: number
  private readonly size: number

  constructor(name: string, size: number, needed: number) {
    assert(
      Number.isSafeInteger(needed) && needed >= 0,
      "quorum size must be a non-negative integer"
    )
    this.name = name
    this.sizeMin = needed
    this.size = size
  }

  has(set: RankSet): boolean {
    assert(set.size === this.size, "set and quorum must have the same group size")
    return set.count >= this.sizeMin
  }
}

/**
 * Creates a quorum of any members whose weights add up to `needed`.
 *
 * @param weights the members' weights, by rank
 */
export const makeWeightedQuorum = (
  name: string,
  weights: ReadonlyArray<number>,
  needed: number
): Quorum => {
  if (weights.every((weight) => weight === 1))
    return new ThresholdQuorum(name, weights.length, needed)
  let missing = needed
  const sizeMin =
    1 + weights.toSorted((a, b) => b - a).filter((weight) => (missing -= weight) > 0).length
  return {
    name,
    sizeMin,
    has: (set) => {
      assert(set.size === weights.length, "set and quorum must have the same group size")
      return (
        set.count >= sizeMin && set.ranks().reduce((sum, rank) => sum + weights[rank]!, 0) >= needed
      )
    }
  }
}
