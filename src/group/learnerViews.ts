/**
 * Selects the quorums that a client or node uses in a group with learners.
 *
 * A learner's *view* is the group with that learner's quorums. In the *merged view*, a quorum of
 * any learner counts as a quorum. The merged view exists only if the quorums of all learners are
 * known to intersect in a correct node.
 */
import type { NodeId } from "../base/NodeId.ts"
import { findLearner } from "../quorum/learners.ts"
import type { Group } from "./Group.ts"

type Parsed = Group["Service"]

const hasLearner = ({ system }: Parsed, learner: string): boolean =>
  Object.hasOwn(system.learners?.named ?? {}, learner)

/** Returns the group with the learner's quorums, or unchanged if it has no such learner. */
export const withLearnerView = (group: Parsed, learner: string | undefined): Parsed => {
  if (learner === undefined || !hasLearner(group, learner)) return group
  return { ...group, system: group.system.forLearner(learner) }
}

/**
 * Returns the view that a node uses: the merged view if the group has one, and otherwise that of
 * the first learner whose quorum rule lists the node. The node has no choice, because its peers
 * must know whose log it stores before they follow its checkpoints.
 */
export const withMemberView = (group: Parsed, id: NodeId): Parsed => {
  const { learners } = group.system
  if (learners === undefined) return group
  const merged = group.system.merged()
  if (merged !== undefined) return { ...group, system: merged }
  return withLearnerView(group, findLearner(learners, id))
}

/** Returns a problem if `learner` is specified but the group does not define it. */
export const validateLearner = (
  group: Parsed,
  learner: string | undefined
): { readonly reason: string; readonly hint: string } | undefined => {
  if (learner === undefined || hasLearner(group, learner)) return undefined
  const names = Object.keys(group.system.learners?.named ?? {})
  return {
    reason: `unknown learner "${learner}" in group "${group.name}"`,
    hint:
      names.length === 0
        ? 'omit "learner", because the group has no learners'
        : `expected one of ${names.join(", ")}`
  }
}
