/**
 * The adversary of a run, which controls the network, the crashes and the Byzantine nodes. It knows
 * nothing about a protocol except what the protocol declares, and it stays within the fault model:
 * all faults end, and only the nodes in the fault budget misbehave or lose their state.
 *
 * - strategies.ts selects the strategies of each run.
 * - timedFaults.ts injects faults of the network, disks and clients at random times.
 * - triggeredFaults.ts partitions and crashes nodes at the events that protocolObserver.ts reports.
 *   stages.ts plans those faults, and lateTimers.ts stops the timers of some nodes. Some runs
 *   delay single messages instead (stragglers.ts), or crash nodes at one step (stepCrashes.ts).
 * - slowEffects.ts delays the Effects of handlers, and writeCrashes.ts crashes nodes after writes.
 * - Byzantine nodes send valid but harmful messages (coalition.ts) or malformed ones
 *   (corrupter.ts). corruptInputs.ts gives them values of their own, and statementReplays.ts
 *   repeats their earlier statements about membership changes.
 * - outages.ts bounds the number of nodes that are down at once.
 * - faultLog.ts numbers the faults for the shrinker, and records them for the report.
 *
 * See docs/decisions/0088-default-adversary.md.
 */
import { LIMITS, type Limits } from "../../../base/limits.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { QuorumSystem } from "../../../quorum/QuorumSystem.ts"
import { toCallKey } from "../../invariants/callKey.ts"
import type { SimClient } from "../client/simClient.ts"
import type { Endpoint } from "../network/endpoints.ts"
import type { SimMembership } from "../network/simMembership.ts"
import type { SimEpoch } from "../replica/simEpoch.ts"
import type { SimHost } from "../replica/simHost.ts"
import type { SimProofs } from "../replica/simProofs.ts"
import type { SimulateOptions } from "../run/simulateOptions.ts"
import { planBehaviors } from "./behaviors.ts"
import { Coalition } from "./coalition.ts"
import { planCorruptInputs } from "./corruptInputs.ts"
import { FaultLog } from "./faultLog.ts"
import { LateTimers } from "./lateTimers.ts"
import { Outages } from "./outages.ts"
import { type InstanceFormatter, ProtocolObserver } from "./protocolObserver.ts"
import { type DelayEffect, planSlowEffects } from "./slowEffects.ts"
import { planStatementReplays } from "./statementReplays.ts"
import { BACKOFF_MULTIPLE, FAULTS_FROM_MS, STABLE_TIMEOUTS, type Strategies } from "./strategies.ts"
import { type FaultOptions, planFaults, startFaults } from "./timedFaults.ts"
import { TriggeredFaults } from "./triggeredFaults.ts"
import { startWriteCrashes } from "./writeCrashes.ts"

export interface AdversaryOptions {
  readonly options: SimulateOptions
  readonly strategies: Strategies
  readonly epochs: ReadonlyArray<SimEpoch>
  /** The network for membership changes, if the run has any. */
  readonly membership: SimMembership | undefined
  readonly limits: Limits
  readonly proofs: SimProofs | undefined
  readonly byzantine: ReadonlySet<NodeId>
  /** The nodes that may lose their disk. They share the fault budget with the Byzantine nodes. */
  readonly losingDisk: ReadonlyArray<NodeId>
  /** Whether the operator shuts down removed members. */
  readonly decommissions: boolean
}

/** The longest time that a crashed host takes to start once the faults have ended. */
const BOOT_MS_MAX = 200
/** Triggered faults start by this time, even if some endpoints have not connected. */
const CONNECT_MS_MAX = 1000
const HEAD_START_MS = 20
const POLL_MS = 20
/** The other runs with triggered faults make all of their calls early, and so fill windows. */
const PACED_PER_MILLE = 800
/** A longer timer is unlikely to be a timeout, and ten of its periods would outlast the run. */
const BASE_TIMEOUT_MS_MAX = 2000

export class Adversary {
  /** The time at which the faults end, or an upper bound until the triggered faults are over. */
  endMs: number
  readonly strategies: Strategies
  readonly log: FaultLog
  readonly observer: ProtocolObserver
  readonly timers: LateTimers
  readonly outages: Outages
  /** The coalition of each epoch, if the Byzantine nodes collude. */
  readonly coalitions: ReadonlyArray<Coalition> = []
  /** Wraps the protocol of a Byzantine node. */
  readonly corruptInputs: ReturnType<typeof planCorruptInputs> = (spec) => spec
  delayEffect: DelayEffect | undefined
  /** The calls that are waiting for a stage, or `undefined` if calls need not wait. */
  private deferred: Array<() => void> | undefined
  /** The operations that are waiting for the group to recover from the faults. */
  private recovering: Array<() => void> | undefined
  private hosts: ReadonlyArray<SimHost> = []
  private readonly parts: AdversaryOptions

  constructor(parts: AdversaryOptions) {
    const { options, strategies, epochs, byzantine, proofs } = parts
    const { spec, drop, byzantineSpec } = options
    const { world } = epochs[0]!
    this.parts = parts
    this.strategies = strategies
    this.endMs = strategies.endMsMax
    this.log = new FaultLog(world, drop)
    this.timers = new LateTimers(this.log)
    this.outages = new Outages(options.downMax)
    const formatInstance: InstanceFormatter = (lane, index) => {
      const key = toCallKey(lane, index)
      const epoch = epochs.find(({ checkers }) => checkers.calls.some((it) => it.key === key))
      return (epoch ?? epochs[0]!).checkers.formatInstance(lane, index)
    }
    this.observer = new ProtocolObserver(spec, formatInstance)
    if (strategies.hasTriggered && strategies.random.chance(PACED_PER_MILLE)) this.deferred = []
    if (strategies.byzantine === "malformed" || byzantine.size === 0 || byzantineSpec) return
    this.corruptInputs = planCorruptInputs(spec, strategies, this.log)
    const behaviors = planBehaviors(spec, strategies, this.log)
    this.coalitions = epochs.map(
      ({ plan: { system, number }, world: { network } }) =>
        new Coalition({
          members: system.members.filter((node) => byzantine.has(node)),
          system: system.merged() ?? system,
          bodyBytesMax: parts.limits.bodyBytesMax,
          epoch: number,
          log: this.log,
          spec,
          network,
          proofs,
          behaviors,
          formatInstance
        })
    )
  }

  /** Defers a client's call to a later stage, which would otherwise find the group idle. */
  readonly pace = (call: () => void): void => {
    if (this.deferred === undefined) call()
    else this.deferred.push(call)
  }

  /**
   * Defers an operation that must meet its deadline. Timeouts that grew during the faults can delay
   * it for a while after their end, because partial synchrony promises no bound at that point.
   */
  readonly whenStable = (call: () => void): void => {
    if (this.recovering === undefined || this.nowMs < this.endMs) call()
    else if (this.recovering.push(call) === 1) this.awaitStable(this.nowMs)
  }

  /** Returns true if the run's faults may include restarts of this node. */
  mayRestart(node: NodeId): boolean {
    return this.strategies.allows("restart") && this.listCrashing([node]).includes(node)
  }

  /** Without disks, a crash loses the node's state, so only the faulty nodes may crash. */
  private listCrashing(nodes: ReadonlyArray<NodeId>): ReadonlyArray<NodeId> {
    const { options, byzantine, losingDisk } = this.parts
    const { crash, durable = true } = options
    return !crash ? [] : durable ? nodes : [...byzantine, ...losingDisk]
  }

  private get nowMs(): number {
    return this.parts.epochs[0]!.world.time.nowMs
  }

  /** Schedules the faults, and their end. */
  start(hosts: ReadonlyArray<SimHost>, clients: ReadonlyArray<SimClient>): void {
    const { options, strategies, epochs, membership, byzantine, losingDisk } = this.parts
    const { crash, durable = true, faults } = options
    if (faults === "none") return
    this.hosts = hosts
    const { log, observer, timers, outages, coalitions } = this
    const { time } = epochs[0]!.world
    const random = strategies.random.fork()
    const nodes = hosts.map(({ node }) => node)
    const networks = epochs.map(({ world }) => world.network).concat(membership?.network ?? [])
    const endpoints = clients.map(({ endpoint }) => endpoint)
    const crashing = this.listCrashing(nodes)
    const isActive = () => time.nowMs < this.endMs
    if (strategies.allows("slowEffects"))
      this.delayEffect = planSlowEffects({ nodes, log, isActive }, random.fork())
    if (crash && durable && strategies.allows("writeCrash")) {
      const [changesMembers, stallsDisks] = [epochs.length > 1, strategies.allows("diskStall")]
      startWriteCrashes({ time, hosts, log, changesMembers, stallsDisks, isActive }, random.fork())
    }
    if (membership !== undefined && strategies.allows("replayStatements"))
      membership.replay = planStatementReplays({ byzantine, log, isActive }, random.fork())
    if (strategies.hasTimed) {
      const planned = this.planTimedFaults(random.fork(), { nodes, crashing, clients: endpoints })
      startFaults({ time, networks, hosts, outages, clients }, planned, log)
    }
    const end = (): void => {
      this.resumeCalls()
      this.recovering = []
      this.endMs = Math.max(time.nowMs, strategies.timedEndMs)
      time.at(this.endMs, () => {
        if (random.chance(500)) for (const coalition of coalitions) coalition.fallSilent()
        log.note("end", "all faults are healed")
        for (const network of networks) network.heal()
        for (const host of hosts) {
          host.forEachNode((node) => node.healDisk())
          time.after(random.below(BOOT_MS_MAX), () => host.boot())
        }
      })
    }
    if (!strategies.hasTriggered) return end()
    const systems = epochs.map(({ plan }) => plan.system)
    const stops = crash && durable && !strategies.hasTimed && strategies.allows("stop")
    const triggered = new TriggeredFaults({
      time,
      networks,
      hosts,
      outages,
      nodes,
      crashing,
      byzantine,
      coalitions,
      clients: endpoints,
      observer,
      timers,
      strategies,
      log,
      onEnd: end,
      stopping: stops ? losingDisk : [],
      deferred: this.deferred ?? [],
      canSpare: (absent) => systems.every((system) => hasQuorumWithout(system, absent)),
      isBusy: () =>
        epochs.some(({ checkers }) => checkers.calls.some((it) => it.consistent && !it.result))
    })
    const { members } = systems[0]!
    const isConnected = (end: Endpoint) =>
      members.every((node) => node === end || networks[0]!.isUp(end, node))
    const startWhenConnected = (): void => {
      if (time.nowMs < CONNECT_MS_MAX && ![...members, ...endpoints].every(isConnected))
        return time.after(POLL_MS, startWhenConnected)
      // Each node receives a different client's request first, so that leaders have rival values.
      const delay = { delayMs: HEAD_START_MS, untilMs: time.nowMs + HEAD_START_MS }
      for (const [at, node] of random.shuffled(members).entries())
        for (const client of endpoints.toSpliced(at % clients.length, 1))
          networks[0]!.delay(client, node, delay)
      for (const client of clients) client.start(0)
      triggered.start()
    }
    startWhenConnected()
  }

  /** Stops deferring calls once the pending ones complete, because new calls could end a stall. */
  private resumeCalls(): void {
    const { epochs } = this.parts
    const { time } = epochs[0]!.world
    if (this.deferred === undefined) return
    if (epochs.some(({ checkers }) => checkers.findOpenCall()))
      return time.after(POLL_MS, () => this.resumeCalls())
    for (const call of this.deferred) time.after(0, call)
    this.deferred = undefined
  }

  /**
   * Releases the held operations once the correct nodes have had no pending call for a while. The
   * clients cannot tell that, because the nodes keep working on a call that has timed out.
   */
  private awaitStable(idleSinceMs: number): void {
    const { epochs, byzantine } = this.parts
    const { time } = epochs[0]!.world
    const baseTimeoutMs = Math.min(Math.ceil(this.observer.baseTimeoutMs), BASE_TIMEOUT_MS_MAX)
    const isBusy = this.hosts.some(
      ({ node, nodes }) =>
        !byzantine.has(node) &&
        [...nodes.values()].some(({ running }) =>
          running?.engine.status.pendingCalls.some(({ count }) => count > 0)
        )
    )
    // Bound the wait, because a pending call may depend on a held one, such as a lock's release.
    const sinceMs = isBusy && time.nowMs < BACKOFF_MULTIPLE * this.endMs ? time.nowMs : idleSinceMs
    if (time.nowMs < sinceMs + STABLE_TIMEOUTS * baseTimeoutMs)
      return time.after(baseTimeoutMs, () => this.awaitStable(sinceMs))
    for (const call of this.recovering ?? []) time.after(0, call)
    this.recovering = undefined
  }

  private planTimedFaults(
    random: Prng,
    targets: Pick<FaultOptions, "nodes" | "clients" | "crashing">
  ) {
    const { options, strategies, limits, losingDisk, decommissions } = this.parts
    const { crash, durable = true, model, network, faults, script } = options
    const restores = crash && durable && model === "crash" && random.chance(700)
    // A node detects that its disk is stale only if it hears from a peer that has received the lost
    // messages, so it must reach all members before it starts. That requires the full
    // `startWaitMs`, and nothing else that could take members down in the meantime.
    const isUndisturbed = script === undefined && !decommissions && !strategies.hasTriggered
    const reachesAllMembers = isUndisturbed && limits.startWaitMs === LIMITS.startWaitMs
    const run: FaultOptions = {
      ...targets,
      durable,
      losingDisk: crash && durable ? losingDisk : [],
      amnesia: model === "byzantine",
      restored: restores && reachesAllMembers ? [random.pick(targets.nodes)] : [],
      fromMs: FAULTS_FROM_MS,
      untilMs: strategies.timedEndMs,
      gapMsMax: 100 + random.below(400),
      downMsMax: 100 + random.below(2000),
      links: network === "links",
      delays: typeof faults === "object" && faults.delay === true
    }
    return planFaults(random, run).filter(({ kind }) => strategies.allows(kind))
  }
}

/** Returns true if the group, or one of its learners, has a quorum without these nodes. */
const hasQuorumWithout = (system: QuorumSystem, absent: ReadonlyArray<NodeId>): boolean => {
  const present = system.members.filter((node) => !absent.includes(node))
  const learners = Object.keys(system.learners?.named ?? {}).map(system.forLearner)
  return (learners.length > 0 ? learners : [system]).some((it) => it.isQuorum(present, it.quorum))
}
