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
import { Twins } from "../adversary/twins.ts"
import type { SimMembership } from "../network/simMembership.ts"
import type { ReplicaNetwork } from "../network/simNetwork.ts"
import { skipAhead } from "../run/highIndexes.ts"
import type { SimulateOptions } from "../run/simulateOptions.ts"
import { drawDiskTiming, drawSkewMs } from "../time/randomTimings.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import { SimDisk } from "./simDisk.ts"
import type { EffectEnvironment } from "./simEffects.ts"
import type { SimEpoch } from "./simEpoch.ts"
import { SimHost } from "./simHost.ts"
import type { SimProofs } from "./simProofs.ts"
import { SimReplica } from "./simReplica.ts"
import { recordSteps } from "./stepLog.ts"
import { RollingUpgrade } from "./upgrade.ts"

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
  readonly makeEnvironment: () => EffectEnvironment
}

/**
 * One run in this many, including seed 1, checks that handlers are deterministic and mutate neither
 * messages nor state. The check runs each handler twice, so it is too slow for every run. It does
 * not change the outcome of a run whose handlers are correct.
 */
const STRICT_EVERY = 16

/** Creates a node's host. A Byzantine node that runs as twins gets two (see twins.ts). */
export const makeHosts = (node: NodeId, parts: HostContext): ReadonlyArray<SimHost> => {
  const { options, epochs, byzantine, strategies } = parts
  const random = parts.random.fork()
  const isByzantine = byzantine.has(node)
  const hasProtocol = options.byzantineSpec !== undefined
  if (!isByzantine || hasProtocol || parts.adversary.strategies.byzantine !== "twins") {
    const corrupter =
      isByzantine && !hasProtocol && parts.adversary.strategies.byzantine === "malformed"
        ? new Corrupter(random, { methods: options.spec.methods, ...parts.limits })
        : undefined
    if (isByzantine)
      strategies.set(
        node,
        corrupter?.strategy ??
          (hasProtocol ? describeCustomStrategy(options) : "sends only valid messages")
      )
    return [makeHost(node, parts, ({ world }) => world.network, corrupter)]
  }
  strategies.set(node, "runs as twins: two copies with the same identity")
  const twins = epochs.map(({ world }) => new Twins(world.network, node, random.fork()))
  parts.adversary.twins.push(...twins)
  return ([0, 1] as const).map((copy) =>
    makeHost(node, parts, ({ plan }) => twins[plan.number - 1]!.copy(copy), undefined)
  )
}

const describeCustomStrategy = ({ spec, byzantineSpec, attack }: SimulateOptions): string => {
  const isSame = byzantineSpec?.methods === spec.methods
  const runs = isSame ? "runs the correct protocol" : "runs the test's faultyProtocol"
  return attack === undefined ? runs : `${runs} with the test's attack`
}

const makeHost = (
  node: NodeId,
  parts: HostContext,
  networkOf: (epoch: SimEpoch) => ReplicaNetwork,
  corrupter: Corrupter | undefined
): SimHost => {
  const { options, limits, epochs, byzantine } = parts
  const random = parts.random.fork()
  // A node without a disk starts by estimating the time from its peers' clocks. If the correct
  // clocks are far apart, Byzantine peers that report false times can then stall the group, so
  // runs that have Byzantine nodes but no disks keep the skew small.
  const needsSyncedClocks = options.durable === false && byzantine.size > 0
  const skewMs = needsSyncedClocks ? random.below(200) : drawSkewMs(random)
  const previous = byzantine.has(node) ? undefined : options.previous
  const upgrade =
    previous && new RollingUpgrade(previous, parts.time, random, (ms) => host.restart(ms))
  const environment = parts.makeEnvironment()
  const host = new SimHost({
    node,
    random,
    limits,
    epochs,
    network: parts.membership,
    protocols: listInherited([options.spec]),
    makeNode: (epoch, onHalt) =>
      makeNode(
        node,
        parts,
        epoch,
        onHalt,
        {
          network: networkOf(epoch),
          corrupter,
          skewMs,
          environment,
          random: random.fork()
        },
        upgrade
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
    "network" | "corrupter" | "skewMs" | "environment" | "random"
  >,
  upgrade: RollingUpgrade | undefined
): SimReplica => {
  const { byzantineSpec, durable = true } = options
  const { timers, observer, coalitions } = adversary
  const isByzantine = byzantine.has(node)
  const { kills, expectedThrows, policy, epochs = 1, decorate: decorators = {} } = options
  const decorate = typeof decorators === "function" ? decorators(plan.number) : decorators
  const { random } = replicaOptions
  const spec: typeof decorate.spec = (current, ...rest) => {
    const plain = upgrade?.selectVersion(current) ?? current
    const changed = decorate.spec?.(plain, ...rest) ?? plain
    const isStrict = options.seed % STRICT_EVERY === 1
    const checked = isStrict ? withDeterminismCheck(withMutationCheck(changed), isEffect) : changed
    const own = isByzantine ? adversary.corruptInputs(checked, node) : checked
    const wrapper = isByzantine ? coalitions[plan.number - 1] : observer
    const wrapped = timers.wrap(wrapper?.wrap(own, node) ?? own, node)
    return options.steps ? recordSteps(wrapped, node, () => time.nowMs, options.steps) : wrapped
  }
  const ports: typeof decorate.ports = (original) => {
    const ports = decorate.ports?.(original, node) ?? original
    const halt = (reason: string): void => {
      ports.halt(reason)
      onHalt()
    }
    const epochPorts = epochs > 1 ? { ...ports, halt } : ports
    return upgrade?.wrapPorts(epochPorts) ?? epochPorts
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
