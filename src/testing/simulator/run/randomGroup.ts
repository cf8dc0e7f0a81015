/**
 * Validates a run's options, and derives its configuration from the seed: the members of each
 * epoch, the faulty nodes, the clients' behavior and the resource limits. Varying the configuration
 * lets short runs reach states, such as full buffers, that production defaults make rare.
 */
import { assert } from "../../../base/assert.ts"
import { checkLimits } from "../../../base/checkLimits.ts"
import { formatCount } from "../../../base/formatCount.ts"
import { LIMITS, type Limits } from "../../../base/limits.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import { Prng } from "../../../base/prng.ts"
import { applyGroupLimits } from "../../../group/groupLimits.ts"
import { decode, LearnerFields } from "../../../group/groupSchema.ts"
import { parseLearners } from "../../../group/parseQuorums.ts"
import {
  deriveGroup,
  requiresDisk,
  validateGroup,
  validateReconfigurable
} from "../../../group/requirements.ts"
import {
  checkWeights,
  makeQuorumSystem,
  type QuorumSystem,
  sumWeights
} from "../../../quorum/QuorumSystem.ts"
import { inheritsState, type ProtocolSpec } from "../../../server/engine/types/protocol.ts"
import { isStanding } from "../../../server/engine/voting/lanes.ts"
import { drawStrategies, FAULT_KINDS, type Strategies } from "../adversary/strategies.ts"
import type { ClientBehavior } from "../client/randomCalls.ts"
import { drawLinkLimits } from "../network/linkFaults.ts"
import { checkSites } from "../network/sites.ts"
import type { RecoveryBound } from "./recovery.ts"
import type { LearnerOptions, SimulateOptions } from "./simulateOptions.ts"

/** The extra members in every second epoch, which let a Byzantine group tolerate another fault. */
const EXTRA_MEMBERS = 3

const listNodes = (length: number): Array<NodeId> => Array.from({ length }, (_, i) => i + 1)

type QuorumOptions = Pick<
  SimulateOptions,
  "spec" | "group" | "model" | "f" | "weights" | "quorums" | keyof LearnerOptions
>

/**
 * Builds the quorum system for a set of members.
 *
 * @throws GroupConfigError if the learners are invalid
 */
export const buildQuorumSystem = (
  options: QuorumOptions,
  members: ReadonlyArray<NodeId>
): QuorumSystem => {
  if (options.group !== undefined) return options.group.system
  const { spec, model, weights = [1], quorums, learners, agree, allowStalls } = options
  const getWeight = (node: NodeId) => weights[node - 1] ?? Math.min(...weights)
  const { f } = deriveGroup(spec, { model, f: options.f, weights: members.map(getWeight) })
  const location = "the simulation"
  const config = {
    faults: model,
    f,
    ...decode(LearnerFields, { learners, agree, allowStalls }, location)
  }
  return makeQuorumSystem(
    members,
    model,
    f,
    quorums,
    parseLearners(config, members, location),
    getWeight
  )
}

/** @throws RangeError for a group that cannot be simulated */
export const checkOptions = (options: SimulateOptions): void => {
  const { choices, programs = [], byzantine, nodes, durable, spec, epochs = 1, sites } = options
  if (sites !== undefined) checkSites(sites)
  for (const kind of typeof options.faults === "object" ? Object.keys(options.faults) : [])
    if (!FAULT_KINDS.some((it) => it === kind))
      throw new RangeError(`unknown fault "${kind}": expected one of ${FAULT_KINDS.join(", ")}`)
  assert(
    choices.length + programs.length > 0,
    "missing workload: add a request to `calls` or a program to `clients`"
  )
  const faulty = typeof byzantine === "number" ? byzantine : byzantine.length
  assert(
    faulty <= nodes,
    `invalid byzantine ${faulty}: the group has only ${formatCount(nodes, "node")}`
  )
  if (durable === false && requiresDisk(spec))
    throw new RangeError(`invalid durable false: ${spec.name} requires a durable group`)
  const fixed = epochs > 1 ? validateReconfigurable([spec]) : undefined
  if (fixed !== undefined) throw new RangeError(`invalid epochs ${epochs}: ${fixed.reason}`)
  if (epochs > 1 && durable === false)
    throw new RangeError(`invalid epochs ${epochs}: membership changes require durable nodes`)
  if (epochs > 1 && options.group !== undefined)
    throw new RangeError(
      `invalid epochs ${epochs}: a group file fixes the members; use "nodes" instead of "group"`
    )
  const { downMax = 1 } = options
  if (!Number.isInteger(downMax) || downMax < 1)
    throw new RangeError(`invalid downMax ${downMax}: expected a positive integer`)
  if (options.recovery !== undefined) checkRecovery(options.recovery, choices)
  buildInitialSystem(options, nodes)
}

const checkRecovery = (bound: RecoveryBound, choices: SimulateOptions["choices"]): void => {
  const { timeoutMs, stableMs = timeoutMs } = bound
  for (const [name, value] of Object.entries({ timeoutMs, stableMs })) {
    if (!Number.isInteger(value) || value <= 0)
      throw new RangeError(`invalid recovery.${name} ${value}: expected a positive integer`)
  }
  if (!choices.some(({ method }) => method.call === "multiparty"))
    throw new RangeError("recovery has no request to measure: add a multiparty request to calls")
}

/**
 * Builds the quorum system for the members 1 to `nodes`.
 *
 * @throws RangeError if the protocol rejects that quorum system
 */
export const buildInitialSystem = (options: QuorumOptions, nodes: number): QuorumSystem => {
  const { spec, weights, learners } = options
  if (weights !== undefined) checkWeights(weights, nodes)
  if (weights !== undefined && learners !== undefined)
    throw new RangeError("conflicting options: a group with `learners` cannot have `weights`")
  const system = buildQuorumSystem(options, listNodes(nodes))
  const problem = validateGroup([spec], system)
  if (problem !== undefined)
    throw new RangeError(`invalid group: ${problem.reason}; ${problem.hint}`)
  return system
}

/**
 * Draws the members of each epoch. The first epoch has the members 1 to `nodes`, and later epochs
 * alternate between a larger group and a random subset of the original size. If the protocol
 * carries its state from one epoch to the next, half of the runs change one member at a time. With
 * weights or a tiny group, all runs do, because too few members might otherwise stay.
 */
export const drawMembers = (
  random: Prng,
  { nodes, group, weights, learners, epochs = 1, spec }: SimulateOptions
): ReadonlyArray<ReadonlyArray<NodeId>> => {
  if (group !== undefined) return [group.system.members]
  // The learners' rules name the members, so only their addresses can change.
  if (learners !== undefined) return new Array(epochs).fill(listNodes(nodes))
  const isFragile = weights !== undefined || nodes < EXTRA_MEMBERS
  if (epochs > 1 && inheritsState([spec]) && (isFragile || random.chance(500)))
    return changeOneByOne(random, nodes, epochs)
  const all = listNodes(nodes + EXTRA_MEMBERS)
  return Array.from({ length: epochs }, (_, i) => {
    if (i === 0) return all.slice(0, nodes)
    if (i % 2 === 1) return all
    const subset = random.shuffled(all).slice(0, nodes)
    return subset.sort((a, b) => a - b)
  })
}

/** Decides whether the operator of this run shuts down removed members. */
export const drawDecommissions = ({ decommissions, faults, seed }: SimulateOptions): boolean =>
  // A separate generator keeps this option from affecting the run's other choices.
  decommissions === true && faults !== "none" && new Prng(seed).fork().fork().chance(500)

/** Replaces, adds or removes a member from one epoch to the next. */
const changeOneByOne = (
  random: Prng,
  nodes: number,
  epochs: number
): ReadonlyArray<ReadonlyArray<NodeId>> => {
  let members = listNodes(nodes)
  const all = [members]
  for (let newcomer = nodes + 1; all.length < epochs; newcomer++) {
    const leaving = random.pick(members)
    const staying = members.filter((node) => node !== leaving)
    const [removes, adds] = [members.length > nodes && random.chance(500), random.chance(333)]
    members = removes ? staying : [...(adds || staying.length === 0 ? members : staying), newcomer]
    all.push(members)
  }
  return all
}

/**
 * Draws the Byzantine nodes and the nodes that may lose their disk. Both kinds count toward the
 * fault budget, which is the number of faulty nodes that the group tolerates. In a weighted group,
 * the budget is the size of a random maximal set whose weight every epoch tolerates.
 *
 * @param losesDisks whether the run can have faults in which a node loses its disk
 */
export const drawFaulty = (
  random: Prng,
  options: SimulateOptions,
  epochs: ReadonlyArray<ReadonlyArray<NodeId>>,
  losesDisks: boolean
): { readonly byzantineNodes: ReadonlySet<NodeId>; readonly losingDisk: ReadonlyArray<NodeId> } => {
  const { spec, byzantine, model, f, durable = true, leader, faults, recovery, seed } = options
  const first = epochs[0]!
  const named = typeof byzantine === "number" ? [] : byzantine
  let order =
    faults !== "none" ? random.shuffled(first.filter((node) => !named.includes(node))) : []
  order = order.filter((node) => node !== leader)
  const systems = epochs.map((members) => buildQuorumSystem(options, members))
  const { isWeighted } = systems[0]!
  const fits = (nodes: ReadonlyArray<NodeId>) =>
    systems.every((system) => sumWeights(system, nodes) <= system.faults)
  if (isWeighted) {
    const candidates = order
    order = []
    for (const node of candidates) if (fits([...named, ...order, node])) order.push(node)
  }
  const faultBudget = isWeighted
    ? named.length + order.length
    : makeQuorumSystem(first, model, deriveGroup(spec, { model, f, nodes: first.length }).f).faults
  // The recovery check can crash a correct leader only if the budget is not used up, so one run in
  // three reserves a fault for it.
  const reserved = recovery !== undefined && faultBudget > 0 && seed % 3 === 0 ? 1 : 0
  const wanted =
    typeof byzantine === "number" ? Math.min(byzantine, isWeighted ? faultBudget : byzantine) : 0
  const drawn = wanted === faultBudget ? wanted - reserved : wanted
  // In one run in five, some nodes lose their disk instead of being Byzantine.
  const spared = random.chance(200) ? random.below(losesDisks ? drawn + 1 : 1) : 0
  const byzantineNodes = new Set([...named, ...order.splice(0, drawn - spared)])
  const remainingBudget = faultBudget - reserved - byzantineNodes.size
  const forgetfulMax = durable && !random.chance(200) ? spared : remainingBudget
  // The checkers ignore a node that may lose its disk. If the run has no disk loss or rollback,
  // choosing such nodes would only exempt correct nodes from being checked.
  const keepsDisks = durable && !losesDisks
  const losingDisk = (keepsDisks ? [] : order).slice(
    0,
    Math.max(0, Math.min(remainingBudget, forgetfulMax))
  )
  // A node that belongs only to the larger epochs may also be Byzantine, because those epochs
  // tolerate an additional fault.
  const visitors = (epochs[1] ?? []).filter((node) =>
    isWeighted
      ? !first.includes(node) && fits([...byzantineNodes, ...losingDisk, node])
      : systems.every((system) => system.rank(node) < 0 || system.faults > faultBudget)
  )
  if (byzantineNodes.size > 0 && visitors.length > 0 && random.chance(500))
    byzantineNodes.add(random.pick(visitors))
  return { byzantineNodes, losingDisk }
}

export const drawBehavior = (
  random: Prng,
  options: SimulateOptions,
  { hasTimed, hasTriggered }: Strategies
): ClientBehavior => {
  const { model, callsPerClient, faults, epochs = 1, behavior } = options
  const hasFaults = faults !== "none"
  return {
    calls: callsPerClient ?? epochs * (2 + random.below(7)),
    openMax: 1 + random.below(4),
    // The stages of triggered faults add their own pauses between the calls.
    gapMsMax: 20 + random.below(hasTriggered ? 200 : 600),
    equivocates: hasFaults && model === "byzantine" && random.chance(350),
    cancels: hasTimed ? 60 : 0,
    shortDeadlines: hasTimed ? 60 : 0,
    duplicates: hasTimed ? 80 : 0,
    ...behavior
  }
}

/** Returns the options with the group and the lanes of this seed. */
export const drawSizes = (options: SimulateOptions): SimulateOptions => {
  const { allows, epilogue } = drawStrategies(options)
  // A separate generator keeps the protocol's lanes from affecting the run's other choices.
  const random = new Prng(options.seed).fork()
  const isLong = epilogue === "longRun"
  const sized = random.chance(333) || isLong ? drawWindows(options, random) : options
  if (typeof options.byzantine !== "number") return sized
  // The nodes that are down in a long run must catch up, so they are correct.
  if (isLong) return { ...sized, byzantine: 0 }
  return allows("smallGroup") && random.chance(125) ? drawSmallGroup(sized, random) : sized
}

/** A small group is fast, and its quorums are not those for which the author wrote the protocol. */
const drawSmallGroup = (options: SimulateOptions, random: Prng): SimulateOptions => {
  const { hasSmallGroups = false, nodes, epochs = 1, recovery, spec } = options
  if (!hasSmallGroups || nodes < 3 || epochs > 1 || recovery !== undefined) return options
  const small = { ...options, nodes: 2 + random.below(nodes - 2), f: 0, byzantine: 0 }
  const members = listNodes(small.nodes)
  return validateGroup([spec], buildQuorumSystem(small, members)) === undefined ? small : options
}

/** Shrinks the lanes' windows, so that they fill up quickly. */
const drawWindows = (options: SimulateOptions, random: Prng): SimulateOptions => {
  const { spec, byzantineSpec, protocols, windows = {} } = options
  const slack = random.below(4)
  const narrow = (protocol: ProtocolSpec): ProtocolSpec => {
    const lanes = Object.entries(protocol.stateful?.lanes ?? {}).map(([name, lane]) => {
      const { window = 1, manualWatermark } = lane
      // Normally the window slides as instances finish. A protocol that moves the window itself,
      // for example at checkpoints, could deadlock with a smaller window than it declared.
      const windowMin = windows[name] ?? (manualWatermark === true ? window : 1)
      return [
        name,
        isStanding(lane) ? lane : { ...lane, window: Math.min(window, windowMin + slack) }
      ]
    })
    return lanes.length === 0
      ? protocol
      : { ...protocol, stateful: { ...protocol.stateful, lanes: Object.fromEntries(lanes) } }
  }
  return {
    ...options,
    spec: narrow(spec),
    protocols:
      protocols && ((node) => protocols(node).map((it) => ({ ...it, spec: narrow(it.spec) }))),
    ...(byzantineSpec && { byzantineSpec: narrow(byzantineSpec) })
  }
}

/** Limits that are small enough to be reached almost immediately, used in one run in three. */
const TIGHT_LIMITS: Partial<Limits> = {
  windowCalls: 4,
  earlyVotesMax: 4,
  drainInputsMax: 2,
  // Make nodes send digests instead of full replies, which they normally do only for large ones.
  digestedBytesMin: 0
}
/** In half of the tight runs, a client has room for a few calls, and a peer for one large vote. */
const drawBudgets = ({ seed, spec, programs = [] }: SimulateOptions): Partial<Limits> => {
  const random = new Prng(seed).fork().fork()
  // A stream needs more than such an account, and a program may assume that no call is evicted.
  const needsRoom = programs.length > 0 || spec.methods.some((it) => it.isLongPoll === true)
  if (needsRoom || random.chance(500)) return {}
  // As on a real node, the share of a session's oldest call must exceed the next share by one call.
  return { clientsBytesMax: 32_768 * (3 + random.below(3)), peerVoteBytesMax: TIGHT_BYTES }
}
/** The maximum body size under tight limits, and the smallest size to which byte limits scale. */
const TIGHT_BYTES = 1024
/** Returns byte limits that leave just enough room for bodies of this size. */
const scaleByteLimits = (bodyBytesMax: number): Partial<Limits> => ({
  bodyBytesMax,
  batchBytesMax: 4 * bodyBytesMax,
  batchBytesTarget: bodyBytesMax,
  fragmentBytes: bodyBytesMax / 2,
  creditBytes: 8 * bodyBytesMax,
  linkQueueBytesMax: 64 * bodyBytesMax,
  peerInFlightBytesMax: bodyBytesMax,
  logSegmentBytes: 8 * bodyBytesMax,
  // Split each checkpoint into many parts, so that crashes can occur between them.
  logPartBytes: bodyBytesMax / 8,
  logBytesMax: 32 * bodyBytesMax
})
/** Keeps an old epoch running until after all faults have ended, so all of its calls complete. */
const LONG_LINGER: Partial<Limits> = { epochLingerMs: 12_000 }
/** Lets an old epoch end before its clients learn of the membership change, so calls may fail. */
const drawShortLinger = (random: Prng): Partial<Limits> => ({
  epochLingerMs: 400 + random.below(600),
  retryMsMin: 20,
  retryMsMax: 200
})

export const drawLimits = (random: Prng, options: SimulateOptions): Limits => {
  const { epochs = 1, network, group, limits: overrides } = options
  const tight = random.chance(333)
  const bodyBytesMax = overrides?.bodyBytesMax ?? (tight ? TIGHT_BYTES : undefined)
  const drawn = {
    ...LIMITS,
    ...(tight && { ...TIGHT_LIMITS, ...drawBudgets(options) }),
    ...(bodyBytesMax !== undefined && scaleByteLimits(Math.max(bodyBytesMax, TIGHT_BYTES))),
    // A restarting node waits up to `startWaitMs` for unreachable peers. Most faults heal sooner
    // than the production value, so only a short wait tests starting without some of the peers.
    ...(random.chance(700) && { startWaitMs: random.below(200) }),
    ...(epochs > 1 && (random.chance(500) ? LONG_LINGER : drawShortLinger(random)))
  }
  const links = network === "links" && drawLinkLimits(random, drawn)
  const limits = { ...(group ? applyGroupLimits(group, drawn) : drawn), ...links, ...overrides }
  checkLimits(limits)
  return limits
}
