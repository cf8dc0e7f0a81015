/**
 * Checks a group against the requirements that its protocols declare. Starting a node, changing the
 * membership, the simulator and the model checker all use this function, so they accept the same
 * groups.
 */
import { checkIntersection, listQuorums, type QuorumSystem } from "../../quorum/QuorumSystem.ts"
import {
  findThresholdPhase,
  type GroupProblem,
  inheritsState,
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
  for (const { stateful, methods } of specs) {
    const carrier = methods.find(({ call }) => call === "multiparty")
    if (system.model === "byzantine" && stateful?.stateMachine?.reconfigurable && !carrier?.signed)
      return {
        reason: `${carrier?.fullName} is not signed, so one faulty member could end the epoch`,
        hint: 'set the signed option on the method, or "reconfigurable: false" on the state machine'
      }
    for (const names of stateful?.intersecting ?? []) {
      const reason = checkIntersection(system, names)
      if (reason !== undefined) return { reason, hint: INTERSECTION_HINT }
    }
    const problem = stateful?.checkGroup?.(system)
    if (problem !== undefined) return problem
  }
  return undefined
}

/**
 * Rejects a membership change that would lose a protocol's state. Each epoch starts with an empty
 * write-ahead log, and only a reconfigurable state machine carries over.
 */
export const validateReconfigurable = (
  specs: ReadonlyArray<ProtocolSpec>
): GroupProblem | undefined => {
  const fixed = specs.find(({ stateful, methods }) => {
    if (stateful?.stateMachine?.reconfigurable === true) return false
    if (stateful?.record !== undefined || Object.keys(stateful?.lanes ?? {}).length > 0) return true
    // An epoch that ends with a stop sign does not wait for the calls of other protocols.
    return inheritsState(specs) && methods.some(({ call }) => call === "phase")
  })
  return (
    fixed && {
      reason:
        `${fixed.name} does not support membership changes: it has ` +
        'no "reconfigurable" state machine',
      hint: "bootstrap a new group with a different name"
    }
  )
}

/**
 * Rejects a change of a state machine's members that would be unsafe, or that the members which
 * stay might be unable to complete.
 */
export const validateHandover = (
  previous: QuorumSystem,
  next: QuorumSystem
): GroupProblem | undefined => {
  const staying = next.members.filter((member) => previous.rank(member) >= 0)
  const added = next.members.filter((member) => previous.rank(member) < 0)
  const hint = "change fewer members at a time, and change weights in a separate epoch"
  if (listQuorums(next).some((quorum) => next.isQuorum(added, quorum))) {
    const count = `${added.length} of ${next.size}`
    return { reason: `too many new members: ${count} could form a quorum without the state`, hint }
  }
  if (previous.model === "byzantine" && !previous.isQuorum(staying, previous.oneCorrect))
    return { reason: "the members that stay weigh too little to end the current epoch", hint }
  if (added.length === 0 || next.model !== "byzantine" || next.learners) return
  // A new member trusts a state only if correct members that outweigh f vouch for it.
  const weights = staying.map(next.weightOf)
  const mayFail = weights.filter((weight) => weight <= next.faults)
  if (sum(weights) - Math.min(sum(mayFail), next.faults) > next.faults) return undefined
  return { reason: "the members that stay weigh too little to vouch for the state", hint }
}

const sum = (values: ReadonlyArray<number>): number => values.reduce((a, b) => a + b, 0)
