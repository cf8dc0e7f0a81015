/**
 * Checks a group against the requirements that its protocols declare. Starting a node, changing the
 * membership, the simulator and the model checker all use this function, so they accept the same
 * groups.
 */
import { apart, type System } from "../../quorum/QuorumSystem.ts"
import type { GroupProblem, ProtocolSpec } from "../../server/types/protocol.ts"

/** The fix for quorums that may not intersect. */
export const RAISE_NEEDED = 'raise "needed" of one of them in the group file'

/** Returns the first requirement that the group violates. */
export const groupProblem = (
  specs: ReadonlyArray<ProtocolSpec>,
  system: System
): GroupProblem | undefined => {
  for (const { stateful } of specs) {
    for (const names of stateful?.intersecting ?? []) {
      const what = apart(system, names)
      if (what !== undefined) return { what, remedy: RAISE_NEEDED }
    }
    const problem = stateful?.checkGroup?.(system)
    if (problem !== undefined) return problem
  }
  return undefined
}
