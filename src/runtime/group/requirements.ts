/**
 * Checks a group against the requirements that its protocols declare. Starting a node, changing the
 * membership, the simulator and the model checker all use this function, so they accept the same
 * groups.
 */
import { checkIntersection, type QuorumSystem } from "../../quorum/QuorumSystem.ts"
import {
  findThresholdPhase,
  type GroupProblem,
  type ProtocolSpec
} from "../../server/engine/types/protocol.ts"
import { getThreshold } from "./thresholdKeys.ts"

/** The fix for quorums that may not intersect. */
export const INTERSECTION_HINT = 'increase "needed" for one of these quorums in the group file'

/**
 * Rejects a group whose members have weights. Use it as, or call it from, the `checkGroup` option
 * of a protocol that depends on the number of members, for example because of an erasure code.
 *
 * @param subject names what cannot support weights, for the error message
 * @example
 * ```ts
 * import { type QuorumSystem, rejectWeights } from "quorate"
 *
 * export const checkGroup = (system: QuorumSystem) => rejectWeights(system, "erasure coding")
 * ```
 */
export const rejectWeights = (
  system: QuorumSystem,
  subject = "the protocol"
): GroupProblem | undefined =>
  system.isWeighted
    ? { reason: `${subject} does not support weights`, hint: "remove the weights of the nodes" }
    : undefined

/** Returns the first requirement that the group violates. */
export const validateGroup = (
  specs: ReadonlyArray<ProtocolSpec>,
  system: QuorumSystem
): GroupProblem | undefined => {
  const threshold = findThresholdPhase(specs) && getThreshold(system)
  if (typeof threshold === "object") return threshold
  for (const { stateful } of specs) {
    for (const names of stateful?.intersecting ?? []) {
      const reason = checkIntersection(system, names)
      if (reason !== undefined) return { reason, hint: INTERSECTION_HINT }
    }
    const problem = stateful?.checkGroup?.(system)
    if (problem !== undefined) return problem
  }
  return undefined
}
