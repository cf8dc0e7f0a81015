/** Reads the learner graph of a group from its file, and decides whether a node may run it. */
import type { GroupProblem, QuorumRule, QuorumSystem } from "quorate"
import { findProblem } from "./describe.ts"
import {
  ACCEPTORS_MAX,
  condense,
  LEARNERS_MAX,
  type LearnerGraph,
  LearnerGraphError,
  type SetFamily
} from "./learnerGraph.ts"

/**
 * Builds the learner graph, including the agreement that follows by transitivity. A group that
 * defines no learners gets a single learner, which tolerates any `f` Byzantine members.
 *
 * @throws LearnerGraphError if there are too many nodes or learners, or the rules are too complex
 */
export const buildGraph = (system: QuorumSystem): LearnerGraph => {
  const { members, rank, size, faults, quorum } = system
  const everybody = "everybody"
  const {
    named = { [everybody]: { quorum: { needed: quorum.sizeMin, of: members } } },
    agree = [{ learners: [everybody], while: { needed: size - faults, of: members } }],
    allowStalls = false
  } = system.learners ?? {}
  const learners = Object.keys(named)
  if (size > ACCEPTORS_MAX)
    throw new LearnerGraphError(`too many acceptors: ${size}`, `use at most ${ACCEPTORS_MAX} nodes`)
  if (learners.length > LEARNERS_MAX)
    throw new LearnerGraphError(
      `too many learners: ${learners.length}`,
      `define at most ${LEARNERS_MAX} learners`
    )
  const setsOf = ({ needed, of }: QuorumRule): SetFamily => ({
    needed,
    of: of.map((part) => (typeof part === "number" ? rank(part) : setsOf(part)))
  })
  const edges = learners.map(() => learners.map((): Array<SetFamily> => []))
  for (const agreement of agree) {
    const ranks = agreement.learners.map((name) => learners.indexOf(name))
    const sets = setsOf(agreement.while)
    for (const a of ranks) for (const b of ranks) edges[a]![b]!.push(sets)
  }
  return {
    acceptors: members.map(String),
    learners,
    quorums: learners.map((name) => setsOf(named[name]!.quorum)),
    trust: condense(edges),
    isMerged: system.learners === undefined || system.merged() !== undefined,
    allowStalls
  }
}

/**
 * Returns why Heterogeneous Paxos rejects the group, if it does. Quorate calls this function before
 * it starts a node or a simulation, and before it accepts a membership change.
 */
export const checkGroup = (system: QuorumSystem): GroupProblem | undefined => {
  try {
    return findProblem(buildGraph(system))
  } catch (error) {
    if (error instanceof LearnerGraphError) return error
    throw error
  }
}
