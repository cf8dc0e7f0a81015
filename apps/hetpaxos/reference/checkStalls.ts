/**
 * Rejects configurations in which a learner can stall. The reference keeps separate votes for each
 * learner, and this implementation must do the same to interoperate, so it cannot merge learners.
 */
import { ACCEPTORS_MAX, type Bits, GraphInvalid, ranksOf, stallsIn } from "../learnerGraph.ts"
import type { Learners, Sets } from "./predicates.ts"

const OPT_IN = 'accept the risk with "allowStalls": true'

const ruleOf = (sets: Sets = []) => ({
  needed: 1,
  of: sets.map((set) => ({ needed: set.size, of: [...set] }))
})

/**
 * @param acceptors names by rank
 * @throws GraphInvalid if a learner can stall, or if the graph is too large to analyze
 */
export const checkStalls = (acceptors: ReadonlyArray<string>, learners: Learners): void => {
  if (learners.size < 2) return
  if (acceptors.length > ACCEPTORS_MAX) {
    const what = `too many addresses to check for stalls: ${acceptors.length}`
    throw new GraphInvalid(what, `use at most ${ACCEPTORS_MAX}, or ${OPT_IN}`)
  }
  const names = [...learners.keys()]
  const [stall] = stallsIn({
    quorums: [...learners.values()].map(({ quorums }) => ruleOf(quorums)),
    trust: [...learners.values()].map(({ agrees }) => names.map((it) => ruleOf(agrees.get(it))))
  })
  if (stall === undefined) return
  const shown = (set: Bits) =>
    ranksOf(set)
      .map((rank) => acceptors[rank])
      .join(" ")
  throw new GraphInvalid(
    `learner "${names[stall.learner]}" can stall permanently if {${shown(stall.rest)}} vote for ` +
      `one value and {${shown(stall.quorum)}} then decide another for "${names[stall.other]}"`,
    `give both learners the same quorums, remove their safety sets for each other, or ${OPT_IN}`
  )
}
