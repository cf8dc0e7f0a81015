/**
 * Determines which guarantees apply to each node and client of a run.
 *
 * In most groups, all nodes and clients make the same assumptions, so all guarantees apply to all
 * of them. A group may instead define learners: parties that each have their own quorums and their
 * own assumptions about which nodes may fail. Every node and client (an endpoint) then acts as one
 * of these learners, and its guarantees depend on which nodes are actually faulty in the run:
 * - Learners whose assumptions still hold are grouped into classes that must agree. Agreement is
 *   checked only within a class.
 * - Liveness is required only of learners that still have a quorum of correct nodes.
 *
 * If all learners' quorums intersect, nodes use a merged view, which accepts any learner's quorum.
 */
import type { NodeId } from "../../base/NodeId.ts"
import { RankSet } from "../../base/rankSet.ts"
import { findLearner, getAgreementClasses, type Learners } from "../../quorum/learners.ts"
import type { QuorumSystem } from "../../quorum/QuorumSystem.ts"
import { listRuleMembers } from "../../quorum/quorumRule.ts"
import { type Endpoint, isNode } from "../simulator/network/endpoints.ts"

/** Learners that must agree with one another. */
export interface LearnerClass {
  /** The learners' names. A group without learners has a single class, whose list is empty. */
  readonly learners: ReadonlyArray<string>
  /** Whether liveness is required of every learner in the class. */
  readonly mustProgress: boolean
}

export interface Trust {
  readonly classes: ReadonlyArray<LearnerClass>
  /** Returns the learner of a node or client, or `undefined` in a group without learners. */
  readonly getLearner: (end: Endpoint) => string | undefined
  /** Returns an index into `classes`, or -1 if the endpoint trusts too many faulty nodes. */
  readonly getClass: (end: Endpoint) => number
  /** Returns true if the endpoint must finish every instance once all faults have ended. */
  readonly mustProgress: (end: Endpoint) => boolean
}

/** The run options that affect which guarantees are checked. */
export interface LivenessOptions {
  /** Whether calls may block indefinitely. In a group with learners, so may the nodes. */
  readonly allowBlocking?: boolean | undefined
  /**
   * Whether the protocol has a replicated log. A lagging node may then install a snapshot from the
   * nodes that it trusts, so it belongs to a class only if all of those nodes belong to it too.
   */
  readonly hasLog?: boolean
}

/**
 * Returns the trust of a group without learners, in which all endpoints form one class. Even if
 * calls may block, the nodes must receive each other's messages, and finish what one has finished.
 */
export const makeUniformTrust = ({ allowBlocking = false }: LivenessOptions = {}): Trust => ({
  classes: [{ learners: [], mustProgress: true }],
  getLearner: () => undefined,
  getClass: () => 0,
  mustProgress: (end) => isNode(end) || !allowBlocking
})

/** @param faulty the Byzantine nodes, and the nodes that lose their disk */
export const computeTrust = (
  system: QuorumSystem,
  faulty: ReadonlySet<NodeId>,
  options: LivenessOptions
): Trust => {
  const { learners, members } = system
  if (learners === undefined) return makeUniformTrust(options)
  const names = Object.keys(learners.named)
  const getLearnerOf = (end: Endpoint): string =>
    (isNode(end) ? findLearner(learners, end) : undefined) ?? names[end % names.length]!
  const correct = members.filter((node) => !faulty.has(node))
  const sound = getAgreementClasses(learners, faulty)
  const isMerged = system.merged() !== undefined
  // In the merged view, all correct nodes agree while the assumptions of any learner hold.
  const classes = (isMerged && sound.length > 0 ? [sound.flat()] : sound).map((classLearners) => {
    const nodes = correct.filter((node) => isMerged || classLearners.includes(getLearnerOf(node)))
    const served =
      options.allowBlocking === true ? [] : findLiveLearners(system, classLearners, nodes)
    return { learners: classLearners, nodes, served }
  })
  /** Returns true if `nodes` contains all the correct nodes that the learner trusts. */
  const trustsOnly = (learner: string, nodes: ReadonlyArray<NodeId>): boolean =>
    getTrustedNodes(learners, learner).every((node) => faulty.has(node) || nodes.includes(node))
  const getClass = (end: Endpoint): number =>
    classes.findIndex(({ learners, nodes }) =>
      isNode(end)
        ? nodes.includes(end) && (options.hasLog !== true || trustsOnly(getLearnerOf(end), nodes))
        : learners.includes(getLearnerOf(end)) && trustsOnly(getLearnerOf(end), nodes)
    )
  return {
    classes: classes.map(({ learners, served }) => ({
      learners,
      mustProgress: served.length === learners.length
    })),
    getLearner: getLearnerOf,
    getClass,
    mustProgress: (end) => {
      const { served = [] } = classes[getClass(end)] ?? {}
      return isMerged && isNode(end) ? served.length > 0 : served.includes(getLearnerOf(end))
    }
  }
}

const getTrustedNodes = ({ named, agree }: Learners, learner: string): ReadonlyArray<NodeId> => [
  ...listRuleMembers(named[learner]!.quorum),
  ...agree.flatMap((one) => (one.learners.includes(learner) ? listRuleMembers(one.while) : []))
]

/**
 * Returns the learners of a class that have a quorum of correct nodes, and so must make progress.
 * The option `allowStalls` deliberately has no effect here, so a run in which a learner stalls
 * still fails. A test that expects stalls must set `allowBlocking`.
 * @param nodes the correct nodes of the class
 */
const findLiveLearners = (
  { learners, size, rank, named, merged }: QuorumSystem,
  candidates: ReadonlyArray<string>,
  nodes: ReadonlyArray<NodeId>
): ReadonlyArray<string> => {
  for (let live = candidates; ;) {
    // Without a merged view, a node stops voting once its own learner has no quorum. That can leave
    // further learners without a quorum, so repeat until the set of live learners is stable.
    const up = merged()
      ? nodes
      : nodes.filter((node) => live.includes(findLearner(learners!, node)!))
    const set = RankSet.of(size, up.map(rank))
    const next = live.filter((learner) => named(learner).has(set))
    if (next.length === live.length) return live
    live = next
  }
}
