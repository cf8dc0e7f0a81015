/**
 * Rejects configurations in which a learner can stall, meaning that it never decides although no
 * acceptor has failed. Quorate's own protocol avoids stalls by merging all learners into one. That
 * is impossible here, because the Rust reference implementation keeps separate votes for each
 * learner, and this implementation must do the same to interoperate.
 */
import {
  ACCEPTORS_MAX,
  type Bits,
  findStalls,
  LearnerGraphError,
  toRanks
} from "../learnerGraph.ts"
import type { Learners, Sets } from "./predicates.ts"

const ALLOW_STALLS_HINT = 'accept the risk with "allowStalls": true'

const toRule = (sets: Sets = []) => ({
  needed: 1,
  of: sets.map((set) => ({ needed: set.size, of: [...set] }))
})

/**
 * @param acceptors the acceptors' names, indexed by rank
 * @throws LearnerGraphError if a learner can stall, or if the graph is too large to analyze
 */
export const checkStalls = (acceptors: ReadonlyArray<string>, learners: Learners): void => {
  if (learners.size < 2) return
  if (acceptors.length > ACCEPTORS_MAX) {
    const reason = `too many addresses to check for stalls: ${acceptors.length}`
    throw new LearnerGraphError(reason, `use at most ${ACCEPTORS_MAX}, or ${ALLOW_STALLS_HINT}`)
  }
  const names = [...learners.keys()]
  const [stall] = findStalls({
    quorums: [...learners.values()].map(({ quorums }) => toRule(quorums)),
    trust: [...learners.values()].map(({ agrees }) => names.map((it) => toRule(agrees.get(it))))
  })
  if (stall === undefined) return
  const format = (set: Bits) =>
    toRanks(set)
      .map((rank) => acceptors[rank])
      .join(" ")
  throw new LearnerGraphError(
    `learner "${names[stall.learner]}" can stall permanently ` +
      `if {${format(stall.remaining)}} vote for ` +
      `one value and {${format(stall.quorum)}} then decide another for "${names[stall.other]}"`,
    `give both learners the same quorums, ` +
      `remove their safety sets for each other, or ${ALLOW_STALLS_HINT}`
  )
}
