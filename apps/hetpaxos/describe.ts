/** Describes a learner graph for operators, including why a node rejects it. */
import type { GroupProblem } from "quorate"
import {
  areConnected,
  type Bits,
  bitsOf,
  clashIn,
  type LearnerGraph,
  merge,
  ranksOf,
  type Sets,
  stallsIn,
  tooComplex
} from "./learnerGraph.ts"

type Names = Pick<LearnerGraph, "acceptors">

export const namesIn = ({ acceptors }: Names, set: Bits): string =>
  ranksOf(set)
    .map((rank) => acceptors[rank])
    .join(" ")

/** Returns a rule as text, such as `3 of A B C D` or `(2 of A B C) and (2 of D E F)`. */
export const nameSets = (graph: Names, { needed, of }: Sets): string => {
  const parts = of.map((part) =>
    typeof part === "number" ? graph.acceptors[part] : `(${nameSets(graph, part)})`
  )
  const isFlat = of.every((part) => typeof part === "number")
  if (needed === of.length) return isFlat ? namesIn(graph, bitsOf(of)) : parts.join(" and ")
  return needed === 1 && !isFlat ? parts.join(" or ") : `${needed} of ${parts.join(" ")}`
}

const CLASH_REMEDY = 'make the quorums larger, or require more correct nodes in "while"'
const STALL_REMEDY =
  'require the nodes that the quorums share to be correct in every "while", make the quorums ' +
  'larger, run a separate group for each learner, or accept the risk with "allowStalls": true'

/**
 * Returns why the learners of a valid graph can stall, or no lines if they cannot.
 * @throws GraphInvalid if the graph is too complex to analyze
 */
export const describeStalls = (graph: LearnerGraph): ReadonlyArray<string> => {
  if (graph.isMerged) return []
  const clash = clashIn(merge(graph))
  if (clash === undefined) throw tooComplex()
  const [one, other] = clash.quorums.map((quorum) => `{${namesIn(graph, quorum)}}`)
  const cause =
    `the learners cannot share one log: a "while" rule requires only ` +
    `{${namesIn(graph, clash.correct)}} to be correct, and the quorums ${one} and ${other} ` +
    "share none of these nodes"
  const schedules = stallsIn(graph).map(({ learner, other, quorum, rest }) => {
    const [stalled, decided] = [graph.learners[learner], graph.learners[other]]
    return (
      `learner "${stalled}" can stall permanently without any failure: ` +
      `if {${namesIn(graph, rest)}} vote for one value and {${namesIn(graph, quorum)}} then ` +
      `decide another for "${decided}", no quorum of "${stalled}" can vote for either value`
    )
  })
  return [...schedules, cause]
}

/**
 * Returns why nodes reject the graph, or `undefined` if they accept it.
 * @throws GraphInvalid if the graph is too complex to analyze
 */
export const problemOf = (graph: LearnerGraph): GroupProblem | undefined => {
  const clash = describeClash(graph)
  if (clash !== undefined) return { what: `invalid learner graph: ${clash}`, remedy: CLASH_REMEDY }
  if (graph.isMerged || graph.allowStalls) return undefined
  const lines = describeStalls(graph)
  // One schedule and the cause are enough for an error message.
  return { what: lines.toSpliced(1, lines.length - 2).join("; "), remedy: STALL_REMEDY }
}

export interface Report {
  readonly text: string
  /** True if nodes accept the graph. */
  readonly accepted: boolean
}

export const describeGraph = (graph: LearnerGraph): Report => {
  const { learners, quorums, trust } = graph
  const decides = learners.map((name, l) => `${name} needs ${nameSets(graph, quorums[l]!)}`)
  const agrees = learners.flatMap((one, a) =>
    learners.slice(a).map((other, i) => {
      const sets = trust[a]![a + i]!
      if (!areConnected(graph, a, a + i)) return `${one} and ${other} may decide differently`
      const what = i === 0 ? `${one} never decides twice` : `${one} and ${other} agree`
      return `${what} while these are correct: ${nameSets(graph, sets)}`
    })
  )
  return {
    text: [...decides, "", ...agrees, "", ...verdictOf(graph)].join("\n"),
    accepted: problemOf(graph) === undefined
  }
}

const verdictOf = (graph: LearnerGraph): ReadonlyArray<string> => {
  const clash = describeClash(graph)
  if (clash !== undefined)
    return [`Error: ${clash}.`, `No protocol can serve this graph. To fix it, ${CLASH_REMEDY}.`]
  const served = ["Heterogeneous Paxos can serve this graph."]
  const stalls = describeStalls(graph)
  if (stalls.length === 0) return [...served, "Each learner decides once one of its quorums is up."]
  if (graph.allowStalls) return [...served, ...stalls.map((stall) => `Warning: ${stall}.`)]
  const errors = stalls.map((stall) => `Error: ${stall}.`)
  return [...errors, `Nodes reject this graph. To fix it, ${STALL_REMEDY}.`]
}

const describeClash = (graph: LearnerGraph): string | undefined => {
  const clash = clashIn(graph)
  if (clash === undefined) return undefined
  const [a, b] = clash.learners.map((l) => `"${graph.learners[l]}"`)
  const [one, other] = clash.quorums.map((quorum) => `{${namesIn(graph, quorum)}}`)
  const must = a === b ? `${a} must not decide twice` : `${a} and ${b} must agree`
  return (
    `${must} while {${namesIn(graph, clash.correct)}} are correct, but the quorums ${one} ` +
    `of ${a} and ${other} of ${b} share none of these nodes`
  )
}
