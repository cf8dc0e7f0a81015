/** Paxos-style ballot numbers, each of which belongs to exactly one member. */
import type { NodeId } from "../base/NodeId.ts"
import type { QuorumSystem } from "./QuorumSystem.ts"

/**
 * Returns the member that owns a ballot, which is `system.members[ballot % system.size]`.
 *
 * @example
 * ```ts
 * import { Ballot, type NodeId, type QuorumSystem } from "quorate"
 *
 * // Accept a proposal only from the owner of its ballot.
 * export const isFromLeader = (ballot: number, author: NodeId, system: QuorumSystem) =>
 *   Ballot.getLeader(ballot, system) === author
 * ```
 */
export const getLeader = (ballot: number, system: QuorumSystem): NodeId =>
  system.member(ballot % system.size)

/**
 * Returns a ballot that `node` owns and that is higher than `ballot`. It is not necessarily the
 * lowest such ballot.
 *
 * @param ballot the highest ballot seen so far, or 0
 * @param node a member of the group
 * @example
 * ```ts
 * import { Ballot, type QuorumSystem } from "quorate"
 *
 * declare const system: QuorumSystem // with the members 1, 2 and 3
 *
 * const ballot = Ballot.next(0, 2, system) // 4
 * Ballot.next(ballot, 3, system) // 8
 * ```
 */
export const next = (ballot: number, node: NodeId, system: QuorumSystem): number =>
  (Math.floor(ballot / system.size) + 1) * system.size + system.rank(node)
