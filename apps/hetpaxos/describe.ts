/** Describes a learner graph for operators, including why a node rejects it. */
import type { GroupProblem } from "quorate"
import {
  areConnected,
  type Bits,
  findClash,
  findStalls,
  type LearnerGraph,
  makeTooComplexError,
  merge,
  type SetFamily,
  toBits,
  toRanks
} from "./learnerGraph.ts"

type AcceptorNames = Pick<LearnerGraph, "acceptors">

export const formatAcceptors = ({ acceptors }: AcceptorNames, set: Bits): string =>
  toRanks(set)
    .map((rank) => acceptors[rank])
    .join(" ")

/** Returns a rule as text, such as `3 of A B C D` or `(2 of A B C) and (2 of D E F)`. */
export const formatRule = (graph: AcceptorNames, { needed, of }: SetFamily): string => {
  const parts = of.map((part) =>
    typeof part === "number" ? graph.acceptors[part] : `(${formatRule(graph, part)})`
  )
  const isFlat = of.every((part) => typeof part === "number")
  if (needed === of.length) return isFlat ? formatAcceptors(graph, toBits(of)) : parts.join(" and ")
  return needed === 1 && !isFlat ? parts.join(" or ") : `${needed} of ${parts.join(" ")}`
}

const CLASH_HINT = 'make the quorums larger, or require more correct nodes in "while"'
const STALL_HINT =
  'require the nodes that the quorums share to be correct in every "while", make the quorums ' +
  'larger, run a separate group for each learner, or accept the risk with "allowStalls": true'

/**
 * Returns why the learners of a valid graph can stall, or no lines if they cannot.
 * @throws LearnerGraphError if the graph is too complex to analyze
 */
export const describeStalls = (graph: LearnerGraph): ReadonlyArray<string> => {
  if (graph.isMerged) return []
  const clash = findClash(merge(graph))
  if (clash === undefined) throw makeTooComplexError()
  const [one, other] = clash.quorums.map((quorum) => `{${formatAcceptors(graph, quorum)}}`)
  const cause =
    `the learners cannot share one log: a "while" rule requires only ` +
    `{${formatAcceptors(graph, clash.correct)}} to be correct, ` +
    `and the quorums ${one} and ${other} ` +
    "share none of these nodes"
  const schedules = findStalls(graph).map(({ learner, other, quorum, remaining }) => {
    const [stalled, decided] = [graph.learners[learner], graph.learners[other]]
    return (
      `learner "${stalled}" can stall permanently without any failure: ` +
      `if {${formatAcceptors(graph, remaining)}} vote for one value ` +
      `and {${formatAcceptors(graph, quorum)}} then ` +
      `decide another for "${decided}", no quorum of "${stalled}" can vote for either value`
    )
  })
  return [...schedules, cause]
}

/**
 * Returns why nodes reject the graph, or `undefined` if they accept it.
 * @throws LearnerGraphError if the graph is too complex to analyze
 */
export const findProblem = (graph: LearnerGraph): GroupProblem | undefined => {
  const clash = describeClash(graph)
  if (clash !== undefined) return { reason: `invalid learner graph: ${clash}`, hint: CLASH_HINT }
  if (graph.isMerged || graph.allowStalls) return undefined
  const lines = describeStalls(graph)
  // Keep only the first stall and the last line, which states the cause.
  return { reason: lines.toSpliced(1, lines.length - 2).join("; "), hint: STALL_HINT }
}

export interface GraphReport {
  readonly text: string
  /** True if nodes accept the graph. */
  readonly accepted: boolean
}

export const describeGraph = (graph: LearnerGraph): GraphReport => {
  const { learners, quorums, trust } = graph
  const decides = learners.map((name, l) => `${name} needs ${formatRule(graph, quorums[l]!)}`)
  const agrees = learners.flatMap((one, a) =>
    learners.slice(a).map((other, i) => {
      const sets = trust[a]![a + i]!
      if (!areConnected(graph, a, a + i)) return `${one} and ${other} may decide differently`
      const guarantee =
        i === 0 ? `${one} never decides two different values` : `${one} and ${other} agree`
      return `${guarantee} while these nodes are correct: ${formatRule(graph, sets)}`
    })
  )
  return {
    text: [...decides, "", ...agrees, "", ...describeVerdict(graph)].join("\n"),
    accepted: findProblem(graph) === undefined
  }
}

const describeVerdict = (graph: LearnerGraph): ReadonlyArray<string> => {
  const clash = describeClash(graph)
  if (clash !== undefined)
    return [`Error: ${clash}.`, `No protocol supports this graph. To fix it, ${CLASH_HINT}.`]
  const served = ["Heterogeneous Paxos supports this graph."]
  const stalls = describeStalls(graph)
  if (stalls.length === 0) return [...served, "Each learner decides once one of its quorums is up."]
  if (graph.allowStalls) return [...served, ...stalls.map((stall) => `Warning: ${stall}.`)]
  const errors = stalls.map((stall) => `Error: ${stall}.`)
  return [...errors, `Nodes reject this graph. To fix it, ${STALL_HINT}.`]
}

const describeClash = (graph: LearnerGraph): string | undefined => {
  const clash = findClash(graph)
  if (clash === undefined) return undefined
  const [a, b] = clash.learners.map((l) => `"${graph.learners[l]}"`)
  const [one, other] = clash.quorums.map((quorum) => `{${formatAcceptors(graph, quorum)}}`)
  const requirement =
    a === b ? `${a} must not decide two different values` : `${a} and ${b} must agree`
  return (
    `${requirement} while {${formatAcceptors(graph, clash.correct)}} are correct, ` +
    `but the quorums ${one} ` +
    `of ${a} and ${other} of ${b} share none of these nodes`
  )
}
