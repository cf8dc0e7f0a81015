/**
 * Sets of nodes, for the option `to` of a call. A configuration is an array of node ids. Arrays
 * have `filter` and `slice`; here are the other operations. They change no argument, and return a
 * new array without repetitions, in the order of the first argument. An empty result is no error,
 * but a call to it fails with `invalid_argument`.
 */
import type { NodeId } from "../../base/NodeId.ts"
import type { CallError } from "./CallError.ts"

type MemberIds = ReadonlyArray<NodeId>

/** The nodes of either. */
export const union = (nodes: MemberIds, others: MemberIds): MemberIds => [
  ...new Set([...nodes, ...others])
]

/** The nodes of both. */
export const intersect = (nodes: MemberIds, others: MemberIds): MemberIds =>
  union(nodes, []).filter((node) => others.includes(node))

/** The nodes that are not among the others. */
export const except = (nodes: MemberIds, others: MemberIds): MemberIds =>
  union(nodes, []).filter((node) => !others.includes(node))

/** True if both have the same nodes, in whatever order. */
export const equals = (nodes: MemberIds, others: MemberIds): boolean =>
  except(nodes, others).length === 0 && except(others, nodes).length === 0

/**
 * Leaves out the nodes at which a call failed. If the call failed at its deadline, leaves out the
 * silent ones too.
 */
export const withoutFailed = (nodes: MemberIds, { code, outcomes }: CallError): MemberIds => {
  const isOut = (outcome: string): boolean =>
    outcome === "failed" || (outcome === "pending" && code === "deadline_exceeded")
  return except(
    nodes,
    outcomes.flatMap(({ node, outcome }) => (isOut(outcome) ? [node] : []))
  )
}
