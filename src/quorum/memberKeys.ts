/** Lets a state machine recognize its group's members among its clients, and count their votes. */
import { toHex } from "../base/bytes.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { QuorumSystem } from "./QuorumSystem.ts"

/** The public keys of a group's current members, in lowercase hexadecimal. */
export interface MemberKeys {
  /** The keys of all members. */
  readonly all: ReadonlyArray<string>
  /**
   * Returns true if the keys include those of a quorum. In a group with learners, the keys must
   * include a quorum of every learner, so that the result is the same on every node.
   */
  readonly isQuorum: (keys: ReadonlyArray<string>) => boolean
}

export const makeMemberKeys = (
  system: QuorumSystem,
  keys: ReadonlyMap<NodeId, Uint8Array>
): MemberKeys => {
  const members = system.members.filter((node) => keys.has(node))
  const all = members.map((node) => toHex(keys.get(node)!))
  const views = system.learners
    ? Object.keys(system.learners.named).map(system.forLearner)
    : [system]
  const isQuorum = (voters: ReadonlyArray<string>): boolean => {
    const nodes = members.filter((_, i) => voters.includes(all[i]!))
    return views.every((view) => view.isQuorum(nodes))
  }
  return { all, isQuorum }
}
