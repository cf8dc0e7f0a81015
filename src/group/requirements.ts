/**
 * Derives a group from the requirements that its protocols declare, or checks it against them.
 * Nodes, membership changes, the simulator, the model checker, `quorate keygen` and the benchmarks
 * all use this module, so they accept the same groups.
 */

import { LIMITS } from "../base/limits.ts"
import type { NodeId } from "../base/NodeId.ts"
import { type FaultModel, getMembersMin } from "../quorum/FaultModel.ts"
import { checkIntersection, type QuorumSystem } from "../quorum/QuorumSystem.ts"
import { computeSizes, getFaultsTolerated } from "../quorum/requirements.ts"
import {
  findThresholdPhase,
  type GroupProblem,
  hasCallPhases,
  inheritsState,
  type ProtocolSpec
} from "../server/engine/types/protocol.ts"
import type { ParsedGroup } from "./groupConfig.ts"
import { getThreshold } from "./thresholdKeys.ts"

/** The fix for quorums that may not intersect. */
export const INTERSECTION_HINT = 'increase "needed" for one of these quorums in the group file'

/** The settings of a group that a user has chosen. */
interface Chosen {
  readonly model?: FaultModel | undefined
  readonly nodes?: number | undefined
  readonly weights?: ReadonlyArray<number> | undefined
  readonly f?: number | undefined
}

/**
 * Completes a group's settings. By default, it is the smallest group that tolerates a fault. `f` is
 * absent if the fault model determines it. The result must still pass {@link validateGroup}.
 *
 * @param fallback the fault model if neither the user nor the protocol has chosen one
 */
export const deriveGroup = (
  spec: Pick<ProtocolSpec, "stateful">,
  chosen: Chosen,
  fallback: FaultModel = "crash"
) => {
  const { requires = {} } = spec.stateful ?? {}
  const { model = requires.faults ?? fallback, weights } = chosen
  const { nodesMin = (f: number) => getMembersMin(model, f) } = requires
  const { nodes = weights?.length ?? nodesMin(chosen.f ?? 1) } = chosen
  // A group that tolerates nothing is rejected, unless the user has asked for it.
  const tolerated =
    requires.nodesMin && Math.max(1, getFaultsTolerated(requires, model, sum(weights ?? [nodes])))
  return { model, nodes, f: chosen.f ?? tolerated }
}

/** A lane outlives a restart, so a node without a disk could vote twice at one of its indexes. */
export const requiresDisk = ({ stateful }: ProtocolSpec): boolean =>
  stateful?.requires?.durable === true || Object.keys(stateful?.lanes ?? {}).length > 0

/**
 * Returns the first requirement that the group violates.
 * @param clients the clients of the group file. A simulated group always lists its clients.
 */
export const validateGroup = (
  specs: ReadonlyArray<ProtocolSpec>,
  system: QuorumSystem,
  clients?: ParsedGroup["clients"]
): GroupProblem | undefined => {
  const threshold = findThresholdPhase(specs) && getThreshold(system)
  if (typeof threshold === "object") return threshold
  for (const spec of specs) {
    const { stateful, methods } = spec
    const carrier = methods.find(({ call }) => call === "multiparty")
    const problem =
      checkFaults(spec, system) ?? checkQuorums(spec, system) ?? checkSequences(spec, system)
    if (problem !== undefined) return problem
    if (system.model === "byzantine" && stateful?.stateMachine?.reconfigurable && !carrier?.signed)
      return {
        reason: `${carrier?.fullName} is not signed, so one faulty member could end the epoch`,
        hint: 'set the signed option on the method, or "reconfigurable: false" on the state machine'
      }
    if (system.model === "byzantine" && stateful?.requires?.listedClients && clients === "any")
      return {
        reason: `${spec.name} requires listed clients, or one faulty member could invent clients`,
        hint: 'set "security": "encrypted", and set "clients" to a list of keys'
      }
    const custom = stateful?.checkGroup?.(system)
    if (custom !== undefined) return custom
  }
  return undefined
}

const checkFaults = (
  { name, stateful: { requires = {} } = {} }: ProtocolSpec,
  { model, faults: f, totalWeight: n, isWeighted, learners }: QuorumSystem
): GroupProblem | undefined => {
  const { faults = model, nodesMin, unweighted } = requires
  if (faults !== model)
    return { reason: `${name} is designed for ${faults} faults`, hint: `set "faults": "${faults}"` }
  if (unweighted === true && isWeighted)
    return { reason: `${name} does not support weights`, hint: "remove the weights of the nodes" }
  if (nodesMin === undefined) return undefined
  if (learners !== undefined) return rejectLearners(name)
  if (nodesMin(f) <= n) return undefined
  const needed = isWeighted ? `a total weight of ${nodesMin(f)}` : `${nodesMin(f)} nodes`
  return {
    reason: `${name} needs ${needed} for f = ${f}, but the group has ${n}`,
    hint: `add nodes or set "f": ${getFaultsTolerated(requires, model, n)}`
  }
}

/** A peer can vote in every open instance of every sequence, and a node tracks each such vote. */
const checkSequences = ({ name, stateful }: ProtocolSpec, { size }: QuorumSystem) => {
  const windowMax = Math.floor(LIMITS.peerUnfinishedMax / size)
  for (const [lane, { perMember, window = 1 }] of Object.entries(stateful?.lanes ?? {})) {
    if (perMember !== true || window <= windowMax) continue
    return {
      reason: `lane "${lane}" of ${name} is too large for a sequence for each of ${size} members`,
      hint: `reduce its window to ${windowMax}`
    }
  }
  return undefined
}

const rejectLearners = (name: string): GroupProblem => ({
  reason: `${name} declares its thresholds in terms of f, so it does not support learners`,
  hint: 'use "f" instead'
})

const STANDARD_QUORUMS = ["quorum", "oneCorrect", "blocking", "all"]

const checkQuorums = (
  { name, stateful: { quorums = {}, intersecting = [] } = {} }: ProtocolSpec,
  system: QuorumSystem
): GroupProblem | undefined => {
  for (const quorum of Object.keys(quorums)) {
    const own = quorum.slice(quorum.lastIndexOf(".") + 1)
    if (STANDARD_QUORUMS.includes(own))
      return { reason: `${name} redefines the standard quorum "${own}"`, hint: "use another name" }
    if (Object.hasOwn(system.rules, own) && !Object.hasOwn(quorums, own))
      return {
        reason: `quorum "${own}" of the group file does not apply to a subprotocol of ${name}`,
        hint: `rename it to "${quorum}"`
      }
  }
  const sizes = computeSizes(system, quorums)
  if (sizes.size > 0 && system.learners !== undefined) return rejectLearners(name)
  const n = system.totalWeight
  for (const [quorum, size] of sizes) {
    if (Number.isInteger(size) && size >= 1 && size <= n) continue
    return {
      reason: `quorum "${quorum}" of ${name} has invalid size ${size}: expected 1 to ${n}`,
      hint: "correct its formula, or declare requires.nodesMin"
    }
  }
  for (const names of intersecting) {
    const unknown = names.find((it) => it !== "quorum" && !Object.hasOwn(quorums, it))
    if (unknown !== undefined)
      return { reason: `unknown quorum "${unknown}" in ${name}`, hint: 'declare it in "quorums"' }
    const reason = checkIntersection(system, names, sizes)
    if (reason === undefined) continue
    const hasRule = names.some((it) => Object.hasOwn(system.rules, it))
    return { reason, hint: hasRule ? INTERSECTION_HINT : `${name} cannot run with this n and f` }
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
  // An epoch that ends with a stop sign does not wait for the phases of its calls.
  const fixed = specs.find((it) => hasFixedState(it) || (inheritsState(specs) && hasCallPhases(it)))
  if (fixed === undefined) return undefined
  const problem = inheritsState([fixed])
    ? "both call phases and a state machine"
    : 'no "reconfigurable" state machine'
  return {
    reason: `${fixed.name} does not support membership changes: it has ${problem}`,
    hint: "bootstrap a new group with a different name"
  }
}

/** Returns true if a protocol has durable state or lanes that a new epoch would not inherit. */
const hasFixedState = ({ stateful }: ProtocolSpec): boolean =>
  stateful?.stateMachine?.reconfigurable !== true &&
  (stateful?.record !== undefined || Object.keys(stateful?.lanes ?? {}).length > 0)

/**
 * Rejects the disaster recovery of a log that has no state, or that would mean something else in a
 * group of one, such as a sequence for each member.
 */
export const validateRecoverable = (
  specs: ReadonlyArray<ProtocolSpec>
): GroupProblem | undefined => {
  const fixed = specs.find(hasFixedState)
  if (fixed !== undefined)
    return {
      reason: `${fixed.name} has no "reconfigurable" state machine`,
      hint: "restart a majority of its members, or start a new group and load its data again"
    }
  if (!inheritsState(specs))
    return {
      reason: "it has no state machine",
      hint: "run this node until it has no pending Effects, and start a new group"
    }
  const mixed = validateReconfigurable(specs)
  return (
    mixed && {
      reason: `it could never add members again, because ${mixed.reason}`,
      hint: "run this node until it has no pending Effects, and from then on without call phases"
    }
  )
}

/**
 * Rejects a change whose new members could not join. They know only their own configuration, so
 * the members that stay must vouch for the group's history.
 *
 * @param hasSameKey returns false for an ID that the change gives to another node
 */
export const validateHandover = (
  previous: QuorumSystem,
  next: QuorumSystem,
  hasSameKey: (member: NodeId) => boolean
): GroupProblem | undefined => {
  const staying = next.members.filter((member) => previous.rank(member) >= 0 && hasSameKey(member))
  const weights = staying.map(next.weightOf)
  const mayFail = sum(weights.filter((weight) => weight <= next.faults))
  const faults = previous.isWeighted || next.isWeighted ? next.faults : previous.faults
  const canVouch =
    next.model === "byzantine" && next.learners === undefined
      ? sum(weights) - Math.min(mayFail, faults, next.faults) > next.faults
      : next.isQuorum(staying, next.oneCorrect)
  if (staying.length === next.size || canVouch) return undefined
  return {
    reason: "too few members stay to vouch for the group to its new members",
    hint: "change fewer members at a time, and change weights in a separate epoch"
  }
}

const sum = (values: ReadonlyArray<number>): number => values.reduce((a, b) => a + b, 0)
