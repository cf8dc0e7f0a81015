/**
 * Heterogeneous trust. Learners are parties that trust different members of one group, so each
 * learner has its own quorums. The *learner graph* has an edge between learners that must decide
 * the same value, labeled with the failures under which they must still agree. This file derives
 * quorum rules from that graph.
 *
 * @source Sheff, Wang, van Renesse and Myers, Heterogeneous Paxos, OPODIS 2020
 */
import type { NodeId } from "../base/NodeId.ts"
import { listRuleMembers, type QuorumRule, satisfiesRule, toBlockingRule } from "./quorumRule.ts"

/**
 * A party with its own trust assumptions about a group's members, and therefore its own quorums.
 *
 * @source Sheff, Wang, van Renesse and Myers, Heterogeneous Paxos, OPODIS 2020
 * @inline
 */
export interface Learner {
  /** The sets of members whose votes are sufficient for this learner to decide. */
  readonly quorum: QuorumRule
}

/**
 * An edge of the learner graph: the condition under which some learners must decide the same value.
 *
 * @source Sheff, Wang, van Renesse and Myers, Heterogeneous Paxos, OPODIS 2020
 * @inline
 */
export interface Agreement {
  /** The names of the learners that must agree. Each learner also agrees with itself. */
  readonly learners: ReadonlyArray<string>
  /** The learners must agree as long as the set of correct members satisfies this rule. */
  readonly while: QuorumRule
}

/**
 * A group's learner graph: its learners, and the conditions under which they agree.
 * @inline
 */
export interface Learners {
  /** The learners, by name. By default, a client uses the first learner's quorums. */
  readonly named: { readonly [name: string]: Learner }
  /** The agreement requirements between learners. */
  readonly agree: ReadonlyArray<Agreement>
  /**
   * Set to accept a graph in which conflicting votes can permanently prevent a learner from
   * deciding. By default, Heterogeneous Paxos rejects such a graph.
   */
  readonly allowStalls?: true
}

/** Returns the first learner whose quorum rule lists `node`. The node adopts its quorums. */
export const findLearner = ({ named }: Learners, node: NodeId): string | undefined =>
  Object.keys(named).find((name) => listRuleMembers(named[name]!.quorum).includes(node))

/**
 * Returns the sets of learners that must agree with each other when the given members are faulty.
 * Agreement is transitive, so overlapping agreements are merged. A learner that is in no set has no
 * safety guarantee, and may even decide two different values.
 */
export const getAgreementClasses = (
  { named, agree }: Learners,
  faulty: ReadonlySet<NodeId>
): ReadonlyArray<ReadonlyArray<string>> => {
  let classes: ReadonlyArray<ReadonlyArray<string>> = []
  for (const { learners, while: rule } of agree) {
    if (!satisfiesRule(rule, (node) => !faulty.has(node))) continue
    const joined = classes.filter((agreeing) => agreeing.some((name) => learners.includes(name)))
    classes = [
      ...classes.filter((agreeing) => !joined.includes(agreeing)),
      [...joined.flat(), ...learners]
    ]
  }
  const names = Object.keys(named)
  return classes.map((agreeing) => names.filter((name) => agreeing.includes(name)))
}

/**
 * Returns a learner's quorum rule. If `learner` is omitted, returns the *merged* rule, which a set
 * satisfies if it is a quorum of at least one learner.
 */
export const getQuorumRule = ({ named }: Learners, learner?: string): QuorumRule =>
  learner === undefined
    ? { needed: 1, of: Object.values(named).map(({ quorum }) => quorum) }
    : named[learner]!.quorum

/**
 * Returns the rule for the sets that must contain a correct member, provided that the learner's
 * assumptions hold. The assumption is that the correct members satisfy the `while` rule of one of
 * the learner's agreements, so a set qualifies if it intersects every set that satisfies any of
 * these rules. If `learner` is omitted, the agreements of all learners are considered.
 */
export const getOneCorrectRule = ({ agree }: Learners, learner?: string): QuorumRule => {
  const trusted = agree.filter(({ learners }) =>
    learners.some((name) => name === (learner ?? name))
  )
  return toBlockingRule({ needed: 1, of: trusted.map((agreement) => agreement.while) })
}
