/**
 * Removes nodes from *configurations*: lists of node IDs, which select the nodes to call in a
 * call's `to` option.
 */
import type { NodeId } from "../../base/NodeId.ts"
import type { CallError } from "./CallError.ts"

type MemberIds = ReadonlyArray<NodeId>

/** Returns the nodes that are in `nodes` but not in `others`. */
export const except = (nodes: MemberIds, others: MemberIds): MemberIds =>
  [...new Set(nodes)].filter((node) => !others.includes(node))

/**
 * Returns `nodes` without the nodes on which a call failed, according to the call's error. If the
 * call timed out, nodes that had not responded are removed as well.
 */
export const withoutFailed = (nodes: MemberIds, { code, outcomes }: CallError): MemberIds => {
  const hasFailed = (outcome: string): boolean =>
    outcome === "failed" || (outcome === "pending" && code === "deadline_exceeded")
  return except(
    nodes,
    outcomes.flatMap(({ node, outcome }) => (hasFailed(outcome) ? [node] : []))
  )
}
