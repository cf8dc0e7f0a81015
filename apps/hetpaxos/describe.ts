/** Describes a learner graph in plain English, including why a node rejects it. */
import type { GroupProblem } from "quorate"
import {
  areConnected,
  type Bits,
  bitsOf,
  clashIn,
  followed,
  type LearnerGraph,
  ranksOf,
  type Sets,
  stallsIn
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
  'give learners that must agree the same "quorum" (their "while" rules may differ), remove the ' +
  'agreement between them, list only one of them in "follows", or accept the risk with ' +
  '"allowStalls": true'

/** Returns a line for each learner that can stall. */
export const describeStalls = (all: LearnerGraph): ReadonlyArray<string> => {
  const graph = followed(all)
  return stallsIn(graph).map(({ learner, other, quorum, rest }) => {
    const [stalled, decided] = [graph.learners[learner], graph.learners[other]]
    return (
      `learner "${stalled}" can stall permanently without any failure: if {${namesIn(graph, rest)}} ` +
      `vote for one value and {${namesIn(graph, quorum)}} then decide another for "${decided}", ` +
      `no quorum of "${stalled}" can vote for either value`
    )
  })
}

/**
 * Returns why nodes reject the graph, or `undefined` if they accept it.
 * @throws GraphInvalid if the graph is too complex to analyze
 */
export const problemOf = (graph: LearnerGraph): GroupProblem | undefined => {
  const clash = describeClash(graph)
  if (clash !== undefined) return { what: `invalid learner graph: ${clash}`, remedy: CLASH_REMEDY }
  const [stall] = graph.allowStalls ? [] : describeStalls(graph)
  return stall === undefined ? undefined : { what: stall, remedy: STALL_REMEDY }
}

export interface Report {
  readonly text: string
  /** True if nodes accept the graph. */
  readonly accepted: boolean
}

export const describeGraph = (graph: LearnerGraph): Report => {
  const { learners, quorums, trust, adopts } = graph
  const decides = learners.map((name, l) => {
    const others = adopts[l]!.map((other) => learners[other]).join(" and ")
    const takes = others === "" ? "" : `, or takes over what ${others} has decided`
    return `${name} needs ${nameSets(graph, quorums[l]!)}${takes}`
  })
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
  const names = followed(graph).learners
  const isAll = names.length === graph.learners.length
  const log = isAll ? [] : [`A log follows ${names.join(" and ")} only.`]
  const served = ["Heterogeneous Paxos can serve this graph.", ...log]
  const stalls = describeStalls(graph)
  if (stalls.length === 0) return [...served, "Each learner decides once one of its quorums is up."]
  if (graph.allowStalls) return [...served, ...stalls.map((stall) => `Warning: ${stall}.`)]
  const errors = stalls.map((stall) => `Error: ${stall}.`)
  return [...log, ...errors, `Nodes reject this graph. To fix it, ${STALL_REMEDY}.`]
}

const describeClash = (graph: LearnerGraph): string | undefined => {
  const clash = clashIn(graph)
  if (clash === undefined) return undefined
  const [a, b] = clash.learners.map((l) => `"${graph.learners[l]}"`)
  const [one, other] = clash.quorums.map((quorum) => `{${namesIn(graph, quorum)}}`)
  const must = a === b ? `${a} must not decide twice` : `${a} and ${b} must agree`
  return (
    `${must} while {${namesIn(graph, clash.correct)}} are correct, but the quorums ${one} of ${a} ` +
    `and ${other} of ${b} share none of these nodes`
  )
}
