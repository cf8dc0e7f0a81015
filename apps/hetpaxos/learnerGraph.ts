/**
 * Learner graphs and their analysis: condensation, merging, validity and stalls.
 *
 * Each learner has its own quorums, the sets of acceptors whose votes suffice for it to decide. The
 * edge between two learners lists safe sets. The learners are entangled, and must agree, as long as
 * all acceptors in one of those sets are safe, meaning not Byzantine.
 *
 * @source Sheff, Wang, van Renesse, Myers, Heterogeneous Paxos, OPODIS 2020: the learner graph
 */
import type { GroupProblem } from "quorate"
import { findDisjointQuorums } from "quorate"
import {
  allOf,
  anyOf,
  type Bits,
  getMembers,
  minimize,
  type SetFamily,
  toBits,
  toBlocking,
  toRanks
} from "./sets.ts"

export * from "./sets.ts"

export interface LearnerGraph {
  readonly acceptors: ReadonlyArray<string>
  readonly learners: ReadonlyArray<string>
  /** The quorums of each learner. */
  readonly quorums: ReadonlyArray<SetFamily>
  /** The safe sets for each pair of learners, which agree while any one set is entirely correct. */
  readonly trust: ReadonlyArray<ReadonlyArray<SetFamily>>
  /** Whether nodes run the protocol for a single merged learner; see {@link merge}. */
  readonly isMerged: boolean
  /** Whether the group file accepts the risk that learners stall; see {@link findStalls}. */
  readonly allowStalls: boolean
}

/** The error for an unusable learner graph. Its message states the problem and how to fix it. */
export class LearnerGraphError extends Error implements GroupProblem {
  override readonly name = "LearnerGraphError"
  readonly reason: string
  readonly hint: string

  constructor(reason: string, hint: string) {
    super(`${reason}; ${hint}`)
    this.reason = reason
    this.hint = hint
  }
}

export const LEARNERS_MAX = 10
/** The maximum size of a condensed rule as JSON. Nodes evaluate these rules for every promise. */
const RULE_CHARACTERS_MAX = 16_384

/** Returns true if the learners have an edge: they must agree under some failures. */
export const areConnected = (
  { trust }: Pick<LearnerGraph, "trust">,
  a: number,
  b: number
): boolean => trust[a]![b]!.of.length > 0

export const makeTooComplexError = (): LearnerGraphError =>
  new LearnerGraphError(
    "the learner graph is too complex to analyze",
    "use fewer distinct rules, and group the nodes in the same way in all of them"
  )

/**
 * Returns a search function. The function picks one set from each of `families` so that the
 * intersection of the picked sets is not in the family `common`, or returns `undefined` if no such
 * choice exists. All searches share one budget, which bounds the time of an analysis. A search
 * throws LearnerGraphError when the budget runs out.
 */
const makeSearch = () => {
  // About one second of CPU time.
  const budget = { remaining: 12_000_000 }
  const results = new Map<string, ReadonlyArray<Bits> | undefined>()
  return (
    families: ReadonlyArray<SetFamily>,
    common: SetFamily
  ): ReadonlyArray<Bits> | undefined => {
    const key = JSON.stringify([families, common])
    if (results.has(key)) return results.get(key)
    const members = toRanks(getMembers(anyOf([...families, common])))
    const found = findDisjointQuorums(members, families, common, budget)
    if (found === "unknown") throw makeTooComplexError()
    results.set(key, found?.map(toBits))
    return results.get(key)
  }
}

/**
 * Adds the agreement that follows by transitivity: if a agrees with b, and b with c, then a agrees
 * with c while both conditions hold. This is the Floyd-Warshall algorithm over families of sets.
 * @param edges the group file's agreement conditions for each pair of learners
 * @throws LearnerGraphError if the graph is too complex to analyze
 * @source The paper calls the result the condensed learner graph.
 */
export const condense = (
  edges: ReadonlyArray<ReadonlyArray<ReadonlyArray<SetFamily>>>
): LearnerGraph["trust"] => {
  const search = makeSearch()
  const includes = (sets: SetFamily, part: SetFamily): boolean =>
    sets === part || search([part], sets) === undefined
  const add = (known: ReadonlyArray<SetFamily>, sets: SetFamily): ReadonlyArray<SetFamily> => {
    if (known.length > 0 && includes(anyOf(known), sets)) return known
    const all = [...known.filter((it) => !includes(sets, it)), sets]
    if (JSON.stringify(all).length > RULE_CHARACTERS_MAX) throw makeTooComplexError()
    return all
  }
  const paths = edges.map((row) => row.map((conditions) => conditions.reduce(add, [])))
  for (const via of paths.keys()) {
    for (const [a, row] of paths.entries()) {
      for (let c = a + 1; c < paths.length; c++) {
        const halves = [row[via]!, paths[via]![c]!]
        if (via === a || via === c || halves.some((half) => half.length === 0)) continue
        row[c] = paths[c]![a] = add(row[c]!, allOf(halves.map(anyOf)))
      }
    }
  }
  return paths.map((row) => row.map(anyOf))
}

/**
 * Returns a graph in which one "merged" learner replaces all learners. The merged learner decides
 * with a quorum of any original learner, and must not decide two values while the assumptions of
 * any original learner hold. If the merged graph is valid, every original learner can adopt its
 * decisions. Acceptors then vote for a single learner, so the stalls of {@link findStalls} cannot
 * occur.
 */
export const merge = (graph: LearnerGraph): LearnerGraph => ({
  ...graph,
  learners: ["any"],
  quorums: [anyOf(graph.quorums)],
  trust: [[anyOf(graph.trust.map((row, learner) => row[learner]!))]]
})

/** A proof that a graph is invalid: two learners that must agree could decide differently. */
export interface InvalidEdge {
  readonly learners: readonly [number, number]
  /** A quorum of each learner. Their intersection contains no acceptor of `correct`. */
  readonly quorums: readonly [Bits, Bits]
  /** A safe set of the two learners. All other acceptors may be Byzantine. */
  readonly correct: Bits
}

/**
 * Returns the first clash, or `undefined` if the graph is valid. A clash is a pair of learners that
 * must agree, although two of their quorums may intersect only in Byzantine acceptors.
 * @throws LearnerGraphError if the graph is too complex to analyze
 * @source The paper calls a graph without a clash valid.
 */
export const findClash = (graph: LearnerGraph): InvalidEdge | undefined => {
  const { quorums, trust } = graph
  const search = makeSearch()
  for (const [a, row] of trust.entries()) {
    for (const [b, safe] of row.entries()) {
      if (b < a || !areConnected(graph, a, b)) continue
      const found = search([quorums[a]!, quorums[b]!], toBlocking(safe))
      if (found === undefined) continue
      const [first, second] = [minimize(quorums[a]!, found[0]!), minimize(quorums[b]!, found[1]!)]
      const correct = minimize(safe, getMembers(safe) & ~(first & second))
      return { learners: [a, b], quorums: [first, second], correct }
    }
  }
  return undefined
}

/**
 * A schedule after which `learner` never decides, although no acceptor fails. First, the acceptors
 * in `remaining` vote for one value. Then the acceptors in `quorum` vote for another value, which
 * is enough for `other` to decide but not for `learner`. Neither side can change its vote, and
 * every quorum of `learner` contains acceptors of both sides.
 */
export interface Stall {
  readonly learner: number
  /** A learner that must agree with `learner`. */
  readonly other: number
  /** A quorum of `other` that is not a quorum of `learner`. */
  readonly quorum: Bits
  /** The acceptors that appear in the quorums of `learner` but are not in `quorum`. */
  readonly remaining: Bits
}

/**
 * Returns one stall for each learner that can stall, assuming that the learners are not merged. A
 * valid graph is free of stalls if and only if connected learners have the same quorums.
 * @throws LearnerGraphError if the graph is too complex to analyze
 */
export const findStalls = (
  graph: Pick<LearnerGraph, "quorums" | "trust">
): ReadonlyArray<Stall> => {
  const search = makeSearch()
  return graph.quorums.flatMap((learnerQuorums, learner) => {
    for (const [other, otherQuorums] of graph.quorums.entries()) {
      if (other === learner || !areConnected(graph, learner, other)) continue
      const found = search([otherQuorums], learnerQuorums)
      if (found === undefined) continue
      const quorum = minimize(otherQuorums, found[0]!)
      return [{ learner, other, quorum, remaining: getMembers(learnerQuorums) & ~quorum }]
    }
    return []
  })
}
