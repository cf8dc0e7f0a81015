/**
 * The numbers of ballots. Each belongs to one member: of n members, the one of rank r has the
 * ballots n + r, 2n + r, 3n + r, …
 * @source Lamport, Paxos made simple, 2001, section 2.2
 */
import type { NodeId } from "../base/NodeId.ts"
import type { QuorumSystem } from "./QuorumSystem.ts"

/** Returns the member that leads in a ballot. */
export const getLeader = (ballot: number, system: QuorumSystem): NodeId =>
  system.member(ballot % system.size)

/** Returns a ballot of `node` that is higher than `ballot`. */
export const next = (ballot: number, node: NodeId, system: QuorumSystem): number =>
  (Math.floor(ballot / system.size) + 1) * system.size + system.rank(node)
