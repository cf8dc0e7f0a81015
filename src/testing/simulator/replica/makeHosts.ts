/**
 * Assembles each node's host (its simulated machine) from the run's options: its disk, its clock,
 * the adversary that makes it Byzantine, and the decorators with which a test injects bugs.
 */

import { isEffect } from "effect/Effect"
import type { Limits } from "../../../base/limits.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import {
  withDeterminismCheck,
  withMutationCheck
} from "../../../server/engine/handlers/wrapHandlers.ts"
import { listInherited } from "../../../server/engine/types/protocol.ts"
import type { Adversary } from "../adversary/adversary.ts"
import { Corrupter } from "../adversary/corrupter.ts"
import type { SimMembership } from "../network/simMembership.ts"
import { skipAhead } from "../run/highIndexes.ts"
import type { SimulateOptions } from "../run/simulateOptions.ts"
import { drawDiskTiming, drawSkewMs } from "../time/randomTimings.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import { checkMethods, Deployment } from "./deployment.ts"
import { SimDisk } from "./simDisk.ts"
import type { EffectEnvironment } from "./simEffects.ts"
import type { SimEpoch } from "./simEpoch.ts"
import { SimHost } from "./simHost.ts"
import type { SimProofs } from "./simProofs.ts"
import { SimReplica } from "./simReplica.ts"
import type { DurableWrite } from "./simStorage.ts"
import { recordSteps } from "./stepLog.ts"

interface HostContext {
  readonly options: SimulateOptions
  readonly time: VirtualTime
  readonly random: Prng
  readonly limits: Limits
  /** The run's successive memberships, with the quorums that this node uses in each. */
  readonly epochs: ReadonlyArray<SimEpoch>
  readonly membership: SimMembership | undefined
  readonly signs: SimProofs | undefined
  readonly byzantine: ReadonlySet<NodeId>
  readonly adversary: Adversary
  /** Receives a description of the strategy of each Byzantine node. */
  readonly strategies: Map<NodeId, string>
  /** The number of indexes that the run skips at its start. See {@link skipAhead}. */
  readonly skipped: number
  /** Receives the deployment of each host that has protocols of its own. */
  readonly deployments: Array<Deployment>
  readonly makeEnvironment: (deployment: Deployment | undefined) => EffectEnvironment
}

/**
 * One run in this many, including seed 1, checks that handlers are deterministic and mutate neither
 * messages nor state. The check runs each handler twice, so it is too slow for every run. It does
 * not change the outcome of a run whose handlers are correct.
 */
const STRICT_EVERY = 16

/** Records how a Byzantine node behaves, and returns its corrupter if it has one. */
const planByzantine = (node: NodeId, parts: HostContext): Corrupter | undefined => {
  const { options, strategies, adversary, limits, random } = parts
  if (options.byzantineSpec !== undefined) strategies.set(node, describeCustomStrategy(options))
  else if (adversary.strategies.byzantine === "coalition")
    strategies.set(node, "sends only valid messages")
  else {
    const corrupter = new Corrupter(random.fork(), { methods: options.spec.methods, ...limits })
    strategies.set(node, corrupter.strategy)
    return corrupter
  }
  return undefined
}

const hasFaultyProtocol = ({ spec, byzantineSpec = spec }: SimulateOptions): boolean =>
  byzantineSpec.methods !== spec.methods

const describeCustomStrategy = (options: SimulateOptions): string => {
  const protocol = hasFaultyProtocol(options) ? "the test's faultyProtocol" : "the correct protocol"
  return `runs ${protocol}${options.attack === undefined ? "" : " with the test's attack"}`
}

/** Returns `undefined` if the node has no protocols of its own. */
const makeDeployment = (
  node: NodeId,
  { options, time, byzantine, adversary, deployments }: HostContext,
  random: Prng,
  restart: (downMs: number) => void
): Deployment | undefined => {
  const versions = options.protocols?.(node) ?? []
  for (const version of versions) checkMethods(version, options.spec)
  if (versions.length === 0 || (byzantine.has(node) && hasFaultyProtocol(options))) return undefined
  const deployment = new Deployment({
    node,
    versions,
    time,
    random: random.fork(),
    adversary,
    // An old leader cannot order calls that use new fields, so no bound holds while it may lead.
    endsUpgraded: options.endsUpgraded ?? options.recovery !== undefined,
    restart
  })
  deployments.push(deployment)
  return deployment
}

export const makeHost = (node: NodeId, parts: HostContext): SimHost => {
  const { options, limits, epochs, byzantine } = parts
  const random = parts.random.fork()
  const corrupter = byzantine.has(node) ? planByzantine(node, parts) : undefined
  // A node without a disk starts by estimating the time from its peers' clocks. If the correct
  // clocks are far apart, Byzantine peers that report false times can then stall the group, so
  // runs that have Byzantine nodes but no disks keep the skew small.
  const needsSyncedClocks = options.durable === false && byzantine.size > 0
  const skewMs = needsSyncedClocks ? random.below(200) : drawSkewMs(random)
  const deployment = makeDeployment(node, parts, random, (downMs) => host.restart(downMs))
  const environment = parts.makeEnvironment(deployment)
  const onDurable = (write: DurableWrite): void => host.onDurable(write)
  const host: SimHost = new SimHost({
    node,
    random,
    limits,
    epochs,
    outages: parts.adversary.outages,
    network: parts.membership,
    protocols: listInherited([options.spec]),
    makeNode: (epoch, onHalt) =>
      makeNode(
        node,
        parts,
        epoch,
        onHalt,
        { corrupter, skewMs, environment, onDurable, random: random.fork() },
        deployment
      )
  })
  return host
}

const makeNode = (
  node: NodeId,
  { options, time, limits, signs, byzantine, skipped, adversary }: HostContext,
  { plan, world, checkers }: SimEpoch,
  onHalt: () => void,
  replicaOptions: Pick<
    ConstructorParameters<typeof SimReplica>[0],
    "corrupter" | "skewMs" | "environment" | "onDurable" | "random"
  >,
  deployment: Deployment | undefined
): SimReplica => {
  const { byzantineSpec, durable = true } = options
  const { timers, observer, coalitions } = adversary
  const isByzantine = byzantine.has(node)
  const { kills, expectedThrows, policy, epochs = 1, decorate: decorators = {} } = options
  const decorate = typeof decorators === "function" ? decorators(plan.number) : decorators
  const { random } = replicaOptions
  const spec: typeof decorate.spec = (common, ...rest) => {
    const { spec: plain = common, name } = deployment?.current ?? {}
    const changed = decorate.spec?.(plain, ...rest) ?? plain
    const isStrict = options.seed % STRICT_EVERY === 1
    const checked = isStrict ? withDeterminismCheck(withMutationCheck(changed), isEffect) : changed
    const own = isByzantine ? adversary.corruptInputs(checked, node) : checked
    const coalition = coalitions[plan.number - 1]
    const observed = isByzantine ? coalition?.wrap(own, node) : observer.wrap(own, node, name)
    const wrapped = timers.wrap(observed ?? own, node)
    const { steps } = options
    const now = () => ({ atMs: time.nowMs, faultsBefore: adversary.log.injected.length })
    const recorder = { node, epoch: plan.number, now, formatCall: checkers.formatCall }
    return steps ? recordSteps(wrapped, { ...recorder, steps }) : wrapped
  }
  const ports: typeof decorate.ports = (original) => {
    const ports = decorate.ports?.(original, node) ?? original
    const halt: typeof ports.halt = (...cause) => {
      ports.halt(...cause)
      onHalt()
    }
    return epochs > 1 ? { ...ports, halt } : ports
  }
  const engine: typeof decorate.engine = (original) => {
    skipAhead(original, skipped)
    return decorate.engine?.(original, node) ?? original
  }
  return new SimReplica({
    ...replicaOptions,
    world,
    node,
    checkers,
    expectedThrows,
    upgradeToFix: deployment?.upgradeToFix,
    policy,
    punishesDuplicates: options.attack !== undefined || policy !== undefined,
    spec: (isByzantine ? byzantineSpec : undefined) ?? options.spec,
    system: plan.system,
    limits,
    proofs: signs,
    isByzantine,
    compactsPerMille: adversary.strategies.compactsPerMille,
    coalition: coalitions[plan.number - 1],
    observer: isByzantine ? undefined : observer,
    attack: isByzantine ? options.attack : undefined,
    disk: durable ? new SimDisk(time, random.fork(), drawDiskTiming(random)) : undefined,
    decorate: { ...decorate, ports, spec, ...(skipped > 0 && { engine }) },
    epoch: plan.number,
    ...(kills && { kills })
  })
}
