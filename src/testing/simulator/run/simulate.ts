/**
 * The deterministic simulator, and the place to start reading src/testing.
 *
 * Bugs in distributed protocols depend on rare interleavings of messages, timers and crashes, which
 * tests with real processes seldom hit and cannot reproduce. The simulator therefore runs a whole
 * group on one thread in virtual time. Nodes, WALs and clients are the production code. The clock,
 * the network and the disks are simulated, and every choice is derived from a seed.
 *
 * A run has four stages:
 * 1. Setup derives the members, limits, workload and fault schedule from the seed.
 * 2. Clients make calls while faults are injected, for up to a virtual minute. The checkers
 *    observe every message, WAL record and reply, and the first safety violation ends the run.
 * 3. All faults heal. The run continues until it is quiescent and every liveness property holds,
 *    and fails if that takes too long. Some runs then continue with an epilogue (epilogue.ts).
 * 4. The checkers compare the nodes' final states.
 *
 * A run may change the group's membership. Each epoch has its own network and checkers.
 *
 * The public entry points are directly in src/testing. Simulation.ts runs this simulator once per
 * seed, ModelChecker.ts explores interleavings exhaustively, measure.ts estimates performance in
 * virtual time, and History.ts records client operations. They are built from these directories:
 * - simulator/run: this driver, the random configuration and the shrinker.
 * - simulator/adversary: the faults and the behavior of Byzantine nodes. Start with adversary.ts.
 * - simulator/time: the event queue that drives everything else, and the event hash.
 * - simulator/network: two interchangeable networks, which carry whole messages or link packets.
 * - simulator/replica: hosts, nodes and disks.
 * - simulator/client: clients, which run either random calls or a test's Effect programs.
 * - invariants: the checkers for Quorate's guarantees, to which nodes, links and clients report.
 * - linearizability: checks a history of client operations, whether simulated or real.
 * - report: turns a failed run into a shrunk reproduction, a failure report and a diagram.
 * - model-checker: a breadth-first search over the production engine, and the interactive steppers.
 *
 * Invariants:
 * - A run is a pure function of its options, which include the seed. Shrinking and reporting depend
 *   on this, because they replay the run. Adding or reordering a random draw changes existing runs.
 * - Tracing and recording events do not change a run.
 * - The checkers share no logic with the engine, so one bug cannot affect both.
 */
import * as Context from "effect/Context"
import * as Layer from "effect/Layer"
import { LIMITS, type Limits } from "../../../base/limits.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import { Prng } from "../../../base/prng.ts"
import { RankSet } from "../../../base/rankSet.ts"
import { isError } from "../../../base/realm.ts"
import { runToEnd } from "../../../base/runToEnd.ts"
import { getBlockingSize } from "../../../quorum/FaultModel.ts"
import { type QuorumSystem, sumWeights } from "../../../quorum/QuorumSystem.ts"
import { resolveQuorums } from "../../../quorum/requirements.ts"
import { inheritsState, type LaneSpec } from "../../../server/engine/types/protocol.ts"
import { History } from "../../History.ts"
import { findWrongAccount } from "../../invariants/checkAccounts.ts"
import type { EpochOptions } from "../../invariants/checkEpochs.ts"
import { Checkers } from "../../invariants/checkers.ts"
import type { CallChoice } from "../../invariants/simCall.ts"
import { computeTrust, type Trust } from "../../invariants/trust.ts"
import { formatReason, toStall, type Violation } from "../../linearizability/propertyViolation.ts"
import { Adversary } from "../adversary/adversary.ts"
import { BACKOFF_MULTIPLE, drawStrategies, FAULTS_FROM_MS } from "../adversary/strategies.ts"
import { StuckEffects } from "../adversary/stuckEffects.ts"
import { RESTORED_MS } from "../adversary/timedFaults.ts"
import { ByzantineClient } from "../client/byzantineClient.ts"
import { makeHandlerPort } from "../client/handlerClient.ts"
import { makeClient } from "../client/makeClient.ts"
import { connectProbe } from "../client/probeClient.ts"
import { SimClient } from "../client/simClient.ts"
import { type Endpoint, isNode } from "../network/endpoints.ts"
import { drawLinkPlan } from "../network/linkFaults.ts"
import { SimLinks } from "../network/simLinks.ts"
import { SimMembership } from "../network/simMembership.ts"
import { type Network, type NetworkTiming, SimNetwork } from "../network/simNetwork.ts"
import { makePlan } from "../network/simPlans.ts"
import { makeUplinks, type Uplinks } from "../network/sites.ts"
import { makeWorld } from "../network/world.ts"
import type { Deployment } from "../replica/deployment.ts"
import { makeHost } from "../replica/makeHosts.ts"
import { isEffect, runAlone } from "../replica/runEffect.ts"
import type { EffectEnvironment } from "../replica/simEffects.ts"
import type { SimEpoch } from "../replica/simEpoch.ts"
import type { SimHost } from "../replica/simHost.ts"
import { SimProofs } from "../replica/simProofs.ts"
import type { SimReplica } from "../replica/simReplica.ts"
import { EventHash } from "../time/eventHash.ts"
import { drawNetworkTiming } from "../time/randomTimings.ts"
import { type Steps, UserCode } from "../time/userCode.ts"
import { VirtualTime } from "../time/virtualTime.ts"
import { type Epilogue, type EpilogueOptions, TIMELY_MS } from "./epilogue.ts"
import { drawSkipped } from "./highIndexes.ts"
import { LongRun } from "./longRun.ts"
import {
  buildQuorumSystem,
  checkOptions,
  drawDecommissions,
  drawFaulty,
  drawLimits,
  drawMembers,
  drawSizes
} from "./randomGroup.ts"
import { SimOperator } from "./reconfiguration.ts"
import { RecoveryCheck } from "./recovery.ts"
import type { SimulateOptions, SimulationRun } from "./simulateOptions.ts"
import { SlowNetworkCheck } from "./slowNetwork.ts"

const CLIENTS_UNTIL_MS = 2500
/** The time after the faults end by which all liveness properties must hold. */
const QUIET_MS_MAX = 60_000
const PROGRAM_LIMIT = `; it must finish within ${QUIET_MS_MAX} ms after the faults end`
const CHECK_MS = 100
const ABORT_CHECK_STEPS = 256
/** How long the run waits after the faults for clients that have no liveness guarantee. */
const WAIT_MS_MAX = 1500
/** The additional wait for a client whose calls may depend on a host that is permanently lost. */
const STRANDED_MS_MAX = 20_000
/** The number of consecutive checks without a new WAL record after which a run is quiescent. */
const QUIET_CHECKS = 5
/** The lowest client endpoint. It exceeds all node IDs. */
const CLIENTS_FROM = 100_000
/** The lowest endpoint of the clients that handlers use. */
const HANDLERS_FROM = 101_000
const BYZANTINE_ENDPOINT = 110_000
/** The Byzantine client of the recovery check. */
const HOSTILE_ENDPOINT = BYZANTINE_ENDPOINT + 1
/** The lowest endpoint for the client of the epilogues. */
const PROBES_FROM = 105_000

/** Simulates one run of a protocol. The result is a pure function of the options. */
export const simulateSteps = (options: SimulateOptions): Steps<SimulationRun> =>
  new Simulator(options).run()

/** Like {@link simulateSteps}, for protocols whose handlers use no promises. */
export const simulate = (options: SimulateOptions): SimulationRun =>
  runToEnd(simulateSteps(options))

class Simulator {
  private readonly options: SimulateOptions
  /** The lanes before `drawSizes` has reduced their windows. */
  private readonly declaredLanes: { readonly [name: string]: LaneSpec }
  private readonly hasTriggered: boolean
  private readonly random: Prng
  private readonly time = new VirtualTime()
  private readonly hash = new EventHash()
  private readonly limits: Limits
  private readonly uplinks: Uplinks
  /** The number of log indexes that the run skips at its start. See highIndexes.ts. */
  private readonly skipped: number
  private readonly epochs: ReadonlyArray<SimEpoch>
  private readonly proofs: SimProofs | undefined
  private readonly byzantine: ReadonlySet<NodeId>
  /** The nodes that may lose their disk. They share the fault budget with the Byzantine nodes. */
  private readonly losingDisk: ReadonlyArray<NodeId>
  private readonly trust: Trust
  private readonly hosts: ReadonlyArray<SimHost>
  private readonly clients: ReadonlyArray<SimClient>
  private readonly handlerClients: Array<SimClient> = []
  private readonly stuck = new Map<NodeId, StuckEffects>()
  private readonly stubs = new Map<NodeId, unknown>()
  private readonly userCode = new UserCode((it) => this.epochs[0]!.checkers.fail(it))
  private readonly operator: SimOperator
  private readonly adversary: Adversary
  private readonly operations = new History(() => this.time.nowMs)
  private readonly calls = new History(() => this.time.nowMs)
  private readonly strategies = new Map<Endpoint, string>()
  private readonly deployments: Array<Deployment> = []
  private readonly errors: Array<string> = []
  /** The delays of each epoch's network, which an epilogue shortens. */
  private readonly timings: Array<NetworkTiming> = []
  private recovery: RecoveryCheck | undefined
  private longRun: LongRun | undefined
  private findPending: SimulateOptions["findPending"]
  private probe: ReturnType<typeof connectProbe> | undefined
  private lastCall = 0
  private isAborted = false

  constructor(requested: SimulateOptions) {
    checkOptions(requested)
    const strategies = drawStrategies(requested)
    const options = drawSizes(requested)
    const { seed, spec, programs = [] } = options
    this.options = options
    this.declaredLanes = requested.spec.stateful?.lanes ?? {}
    this.findPending = options.findPending
    this.hasTriggered = strategies.hasTriggered
    this.random = new Prng(seed)
    const random = this.random
    this.limits = drawLimits(random, options)
    this.uplinks = makeUplinks(options.sites)
    this.skipped = drawSkipped(options)
    const decommissions = drawDecommissions(options)
    const members = drawMembers(random, options)
    const allNodes = [...new Set(members.flat())]
    this.proofs = SimProofs.of(spec, allNodes, seed)
    // Triggered faults need the Byzantine nodes more than they need nodes that fail permanently.
    const losesDisks = strategies.hasTimed
      ? strategies.allows("diskLoss") || strategies.allows("diskRollback")
      : strategies.allows("stop") && options.byzantine === 0
    // A node that has failed permanently could keep another from restarting for a required upgrade.
    const mustUpgrade = options.downMax !== undefined && options.protocols !== undefined
    const faulty = drawFaulty(random, options, members, losesDisks && !mustUpgrade)
    const { byzantineNodes, losingDisk } = faulty
    this.byzantine = byzantineNodes
    this.losingDisk = losingDisk
    this.trust = this.getTrust(buildQuorumSystem(options, members[0]!), this.faulty)
    const shared = { sessions: new Map<string, number>(), decisions: [] }
    // Without a state machine, an epoch that lingers beyond the faults can finish every call.
    const finishesCalls =
      !inheritsState([spec]) &&
      !decommissions &&
      this.limits.epochLingerMs >= strategies.endMsMax &&
      // A full account can delay a call until an eviction, which outlasts a simulated linger.
      this.limits.clientsBytesMax >= LIMITS.clientsBytesMax
    this.epochs = members.map((epochMembers, i) =>
      this.makeEpoch(epochMembers, {
        number: i + 1,
        ...shared,
        mayEndEarly: i + 1 < members.length && !finishesCalls,
        continuesWithoutGap: (node: NodeId): boolean => {
          const later = this.epochs.slice(i + 1)
          return (
            later.some(({ plan }) => plan.system.rank(node) >= 0) &&
            later.every(({ checkers }) => !checkers.effects.withGaps.has(node))
          )
        }
      })
    )
    const membership =
      members.length === 1
        ? undefined
        : new SimMembership({
            random: random.fork(),
            timing: drawNetworkTiming(random),
            time: this.time,
            epochs: this.epochs,
            byzantine: byzantineNodes
          })
    this.adversary = new Adversary({
      options,
      strategies,
      losingDisk,
      decommissions,
      byzantine: byzantineNodes,
      epochs: this.epochs,
      membership,
      limits: this.limits,
      proofs: this.proofs
    })
    const common = { options, time: this.time, limits: this.limits, signs: this.proofs }
    this.hosts = allNodes.map((node) =>
      makeHost(node, {
        ...common,
        random,
        skipped: this.skipped,
        byzantine: byzantineNodes,
        strategies: this.strategies,
        deployments: this.deployments,
        adversary: this.adversary,
        membership,
        epochs: this.getEpochViews(node),
        makeEnvironment: (deployment) => this.makeEnvironment(node, deployment)
      })
    )
    const { choices, clients = choices.length > 0 ? 2 + random.below(4) : 0 } = options
    const workloads = [...programs, ...new Array<undefined>(clients).fill(undefined)]
    this.clients = workloads.map((program, i) =>
      makeClient(CLIENTS_FROM + i, program, {
        ...common,
        random: random.fork(),
        epochs: this.getEpochViews(CLIENTS_FROM + i),
        trust: this.trust,
        adversary: this.adversary,
        nextNumber: () => ++this.lastCall,
        operations: this.operations,
        calls: this.calls,
        errors: this.errors
      })
    )
    this.operator = new SimOperator({
      hosts: this.hosts,
      epochs: this.epochs,
      getFaultsEndMs: () => this.faultsEndMs,
      decommissions,
      abandonsChanges: options.abandonsChanges === true,
      stuck: this.stuck,
      faulty: this.faulty,
      lingerMs: this.limits.epochLingerMs,
      random: random.fork()
    })
  }

  /** The nodes that are Byzantine or may lose their disk. */
  private get faulty(): ReadonlySet<NodeId> {
    return new Set([...this.byzantine, ...this.losingDisk])
  }

  private get faultsEndMs(): number {
    return this.adversary.endMs
  }

  private getTrust(system: QuorumSystem, faulty: ReadonlySet<NodeId>): Trust {
    const { allowBlocking, spec } = this.options
    return computeTrust(system, faulty, {
      allowBlocking,
      hasLog: spec.stateful?.stateMachine !== undefined
    })
  }

  /**
   * Returns the epochs as a node or client sees them. If the group has learners, the quorums depend
   * on the learner as which the endpoint acts.
   */
  private getEpochViews(end: Endpoint): ReadonlyArray<SimEpoch> {
    const learner = this.trust.getLearner(end)
    if (learner === undefined) return this.epochs
    return this.epochs.map(({ plan, ...parts }) => {
      const merged = isNode(end) ? plan.system.merged() : undefined
      return { ...parts, plan: { ...plan, system: merged ?? plan.system.forLearner(learner) } }
    })
  }

  private makeEnvironment(node: NodeId, deployment: Deployment | undefined): EffectEnvironment {
    const { spec, services = Context.empty(), stubs, handlerClient = Context.empty } = this.options
    const { userCode } = this
    const { layer = Layer.empty, state } = stubs?.(node) ?? {}
    this.stubs.set(node, state)
    const connect = () => {
      const port = makeHandlerPort(spec.methods, userCode, () => this.connectHandlers(node))
      return { context: (deployment?.current.client ?? handlerClient)(port), kill: port.kill }
    }
    if (this.options.sticksEffects === true && !this.stuck.has(node) && this.random.chance(500))
      this.stuck.set(node, new StuckEffects())
    const getDelay = (handler: string) => this.adversary.delayEffect?.(node, handler)
    return { userCode, services, layer, connect, getDelay, stuck: this.stuck.get(node) }
  }

  private connectHandlers(node: NodeId): SimClient {
    const endpoint = HANDLERS_FROM + this.handlerClients.length
    const host = this.hosts.find((it) => it.node === node)!
    const client = new SimClient({
      endpoint,
      epochs: this.getEpochViews(endpoint),
      limits: this.limits,
      random: this.random.fork(),
      getKnownEpoch: () => host.membership?.newest?.number,
      signs: this.proofs,
      skewMs: 0,
      trustsFaulty: this.trust.getClass(endpoint) < 0,
      mustProgress: false,
      duplicates: 0,
      history: this.calls,
      nextNumber: () => ++this.lastCall,
      makeWorkload: () => ({ start: () => {}, done: true })
    })
    for (const { plan, world } of this.epochs)
      for (const node of plan.system.members) world.network.join(endpoint, node)
    this.handlerClients.push(client)
    client.start(0)
    return client
  }

  /** Runs an Effect of `apply` for the checkers, which execute the decided commands once more. */
  private makeResolver(node: NodeId): (result: unknown) => Steps<unknown> {
    const { seed, services = Context.empty(), stubs } = this.options
    const random = new Prng(seed)
    let layer: Layer.Layer<never, unknown> | undefined
    return function* (result) {
      if (!isEffect(result)) return result
      layer ??= stubs?.(node).layer ?? Layer.empty
      const outcome = yield* runAlone(result, services, layer, random)
      if (outcome !== "async") return outcome
      throw new RangeError(`the Effect of "apply" never completes in a sequential execution`)
    }
  }

  private makeEpoch(members: ReadonlyArray<NodeId>, epoch: EpochOptions): SimEpoch {
    const { spec, model, guarantees, trace, events, durable = true, epochs = 1 } = this.options
    const system = buildQuorumSystem(this.options, members)
    const trust = this.trust
    const learners = Object.keys(system.learners?.named ?? {})
    const views = learners.length === 0 ? [system] : learners.map(system.forLearner)
    const hasCustomQuorums = learners.length > 0 || Object.keys(system.rules).length > 0
    const checkers = new Checkers({
      spec,
      guarantees,
      model,
      durable,
      skipped: this.skipped,
      limits: this.limits,
      trust,
      members: members.length,
      system,
      totalWeight: system.totalWeight,
      weightOf: system.weightOf,
      correct: members.filter((node) => !this.byzantine.has(node) && trust.getClass(node) >= 0),
      nowMs: () => this.time.nowMs,
      resolveEffect: this.makeResolver(members[0]!),
      // The quorum check only counts voters, so it is valid only for the default threshold quorums.
      ...(hasCustomQuorums && { guarantees: { ...guarantees, quorums: false } }),
      unreachableMax: system.isWeighted
        ? getBlockingSize(model, system.totalWeight, system.faults) - 1
        : Math.max(...views.map(({ quorum }) => system.size - quorum.sizeMin)),
      ...(epochs > 1 && { epoch })
    })
    const network = this.makeNetwork(checkers)
    const world = makeWorld(this.time, network, this.hash, trace, events)
    return { plan: makePlan(epoch.number, system), durable, world, checkers }
  }

  private makeNetwork(checkers: Checkers): Network {
    const random = this.random.fork()
    const timing = {
      ...drawNetworkTiming(this.random),
      // The stages of triggered faults would pass while a client waits for a node that has started.
      redialsAtOnce: this.hasTriggered,
      sites: this.options.sites,
      uplinks: this.uplinks
    }
    this.timings.push(timing)
    const parts = { time: this.time, random, timing }
    if (this.options.network !== "links") return new SimNetwork(parts.time, random, parts.timing)
    return new SimLinks({
      ...parts,
      limits: this.limits,
      plan: { ...drawLinkPlan(random), ...this.options.links },
      getFaultsEndMs: () => this.faultsEndMs,
      fail: checkers.fail
    })
  }

  *run(): Steps<SimulationRun> {
    try {
      this.start()
      yield* this.runUntil(() => this.isFinished)
      yield* this.runEpilogues()
      if (this.violation === undefined && !this.isAborted) yield* this.conclude()
    } catch (thrown) {
      const detail = String(isError(thrown) ? thrown.stack : thrown)
      this.epochs[0]!.checkers.fail({ property: "uncaught exception", detail })
    }
    this.userCode.close()
    return this.result()
  }

  private *runUntil(isOver: () => boolean): Steps<void> {
    while (!isOver() && !this.isAborted && this.violation === undefined && this.time.next()) {
      while (this.userCode.mustSettle()) yield
      if (this.time.steps % ABORT_CHECK_STEPS === 0)
        this.isAborted = this.violation === undefined && this.options.shouldAbort?.() === true
    }
  }

  private result(): SimulationRun {
    const { seed } = this.options
    const [first] = this.epochs
    const sum = (select: (epoch: SimEpoch) => number) =>
      this.epochs.reduce((n, e) => n + select(e), 0)
    return {
      seed,
      violation: this.violation,
      failure: this.violation && formatReason(this.violation),
      isAborted: this.isAborted,
      epochs: this.epochs,
      checkers: first!.checkers,
      steps: this.time.steps,
      virtualMs: this.time.nowMs,
      faultsEndMs: this.faultsEndMs,
      hash: this.hash.digest(),
      recovery: this.recovery?.measured,
      crashes: this.hosts.reduce((count, { crashes }) => count + crashes, 0),
      completed: sum(({ checkers }) => checkers.completedCalls),
      operations: this.operations.operations,
      calls: this.calls.operations,
      errors: this.errors,
      breaks: sum(({ world }) => world.network.breaks),
      correct: first!.checkers.live,
      byzantine: [...this.faulty],
      strategies: this.strategies,
      deployments: this.deployments,
      trust: this.trust,
      faults: this.adversary.log.injected,
      plannedFaults: this.adversary.log.planned,
      coverage: {
        ...this.adversary.observer.coverage,
        windows: Object.fromEntries(
          this.listUsedLanes().map((lane) => [lane, this.longRun?.windows[lane] ?? 0])
        ),
        compactedRestarts: this.nodes.reduce((count, it) => count + it.compactedBoots, 0)
      },
      stubs: this.stubs,
      traffic: this.epochs.flatMap(({ world }) => world.network.traffic()),
      nodes: this.nodes,
      limits: this.limits
    }
  }

  private get violation(): Violation | undefined {
    return this.epochs.find(({ checkers }) => checkers.violation !== undefined)?.checkers.violation
  }
  private get nodes(): ReadonlyArray<SimReplica> {
    return this.hosts.flatMap((host) => [...host.nodes.values()])
  }

  private start(): void {
    const { script, choices, programs = [] } = this.options
    const random = this.random
    const [hosts, clients] = [this.hosts, this.clients]
    const { world } = this.epochs[0]!
    const networks = this.epochs.map((epoch) => epoch.world.network)
    for (const [i, { plan }] of this.epochs.entries()) {
      const { members } = plan.system
      for (const [at, node] of members.entries()) {
        for (const peer of members.slice(at + 1)) networks[i]!.join(node, peer)
        for (const client of clients) networks[i]!.join(client.endpoint, node)
      }
    }
    for (const host of hosts) this.time.after(random.below(100), () => host.boot())
    const { hasTimed, hasTriggered, timedEndMs } = this.adversary.strategies
    // Programs make their calls in quick succession, so they must start together to overlap.
    for (const [i, client] of hasTriggered ? [] : clients.entries())
      client.start(random.below(i < programs.length ? FAULTS_FROM_MS : CLIENTS_UNTIL_MS))
    this.adversary.start(hosts, clients)
    const hasByzantineClient = hasTimed && random.chance(300) && choices.length > 0
    if (hasByzantineClient) this.strategies.set(BYZANTINE_ENDPOINT, ByzantineClient.strategy)
    for (const epoch of hasByzantineClient ? this.epochs : [])
      this.makeByzantineClient(epoch, BYZANTINE_ENDPOINT, random.fork()).start(0, timedEndMs)
    this.watch()
    script?.({ world, nodes: this.nodes, clients, checkers: this.epochs[0]!.checkers })
  }

  private makeByzantineClient(epoch: SimEpoch, endpoint: Endpoint, random: Prng): ByzantineClient {
    const { spec, model, choices } = this.options
    const { plan, world, checkers } = epoch
    return new ByzantineClient({
      endpoint,
      world,
      checkers,
      random,
      spec,
      choices,
      system: plan.system,
      epoch: plan.number,
      limits: this.limits,
      proofs: this.proofs,
      equivocates: model === "byzantine"
    })
  }

  /** Returns true if the run no longer has to wait for this client. */
  private isDone(client: SimClient): boolean {
    const untilMs = Math.max(this.faultsEndMs, CLIENTS_UNTIL_MS) + WAIT_MS_MAX
    const allowBlocking = !this.trust.mustProgress(client.endpoint)
    // After a membership change, a pending call may be waiting for a host that is permanently
    // lost, while the other hosts have already left the call's epoch.
    const lacksHost = this.epochs.length > 1 && this.losingDisk.length > 0
    const isStranded =
      client.hasPendingCalls && (lacksHost || this.hosts.some(({ isGone }) => isGone))
    const { nowMs } = this.time
    return (
      client.done ||
      (allowBlocking && nowMs > untilMs) ||
      (isStranded && nowMs > untilMs + STRANDED_MS_MAX)
    )
  }

  /**
   * Polls the run. It finishes once it is quiescent and all liveness properties hold, or once its
   * deadline passes.
   */
  private watch(): void {
    const fromMs = Math.max(this.options.scriptMs ?? 0, this.time.nowMs)
    // An old epoch may take twice `epochLingerMs` to end, and the epochs may end one after another.
    const lingerMs = 2 * (this.epochs.length - 1) * this.limits.epochLingerMs
    let [quiet, records] = [0, 0]
    const check = (): void => {
      const { nowMs } = this.time
      const untilMs = Math.max(this.faultsEndMs, fromMs)
      this.checkSizes()
      this.rejectEndedEpochs()
      const before = records
      records = this.epochs.reduce((sum, { checkers }) => sum + checkers.records, 0)
      const isQuiet = this.epochs[0]!.checkers.hasTimers || records === before
      const isDone = nowMs > untilMs && this.clients.every((client) => this.isDone(client))
      if (isDone) for (const { checkers } of this.epochs) checkers.onCallsEnded()
      quiet = isDone && isQuiet ? quiet + 1 : 0
      const backoffMs = this.adversary.strategies.hasTriggered
        ? BACKOFF_MULTIPLE * this.faultsEndMs
        : 0
      const isLate = nowMs > untilMs + QUIET_MS_MAX + lingerMs + backoffMs
      if (quiet >= QUIET_CHECKS || isLate) this.livenessFailure = this.checkLiveness()
      if (isLate || (quiet >= QUIET_CHECKS && this.livenessFailure === undefined))
        this.isFinished = true
      else this.time.after(CHECK_MS, check)
    }
    this.time.after(CHECK_MS, check)
  }
  private isFinished = false
  /** The liveness property that was still unsatisfied at the last check. */
  private livenessFailure: Violation | undefined

  private checkSizes(): void {
    for (const { node, nodes } of this.hosts) {
      for (const [number, { running, keptByHost }] of nodes) {
        const { checkers } = this.epochs[number - 1]!
        if (running === undefined) continue
        checkers.checkSizes(node, running.engine.status.size(), this.limits)
        const wrong = findWrongAccount(running.engine.state, keptByHost)
        if (wrong !== undefined)
          checkers.fail({ property: "P8", nodes: [node], detail: `node ${node}: ${wrong}` })
      }
    }
  }

  /**
   * In production, a host refuses connections for an epoch that has ended, and sends its chain. The
   * simulated networks do not model that, so notify the clients directly.
   */
  private rejectEndedEpochs(): void {
    for (const host of this.hosts) {
      for (const { plan } of this.epochs.filter(({ plan }) => host.hasEnded(plan.number))) {
        const chain = host.membership!.getChain(plan.number)
        for (const client of [...this.clients, ...this.handlerClients])
          client.onEpochRejected(plan.number, host.node, chain)
      }
    }
  }

  /** Describes a liveness property that does not hold yet, or returns `undefined` if all hold. */
  private checkLiveness(): Violation | undefined {
    for (const { world, checkers } of this.epochs) {
      const mustBeConnected = (end: number): boolean =>
        end < BYZANTINE_ENDPOINT && (end >= CLIENTS_FROM || checkers.mustProgress.includes(end))
      const { network } = world
      const missing =
        checkers.checkLiveness() ??
        (network instanceof SimLinks
          ? network.findDisconnected(this.faultsEndMs, mustBeConnected)
          : undefined)
      if (missing !== undefined) return missing
    }
    const busy = this.clients.find((client) => !this.isDone(client))
    if (busy !== undefined)
      return toStall(`the program of client ${busy.endpoint} never finished${PROGRAM_LIMIT}`)
    const client = this.clients.find(
      ({ epochs, hasPendingCalls }) => epochs.length > 1 && !hasPendingCalls
    )
    if (client !== undefined)
      return toStall(`client ${client.endpoint} is still connected to epochs ${client.epochs}`)
    const unfinished = this.epochs.length > 1 ? this.operator.checkLiveness() : undefined
    return unfinished ?? this.findPending?.(this.result())
  }

  /** Continues a run that has passed with the epilogues that apply to it. */
  private *runEpilogues(): Steps<void> {
    const { recovery: bound, choices, spec } = this.options
    const epoch = this.epochs.at(-1)!
    if (bound !== undefined) {
      const request = choices.find(({ method }) => method.call === "multiparty")!
      const makeHostileClient = (random: Prng) =>
        this.makeByzantineClient(epoch, HOSTILE_ENDPOINT, random)
      yield* this.runEpilogue(
        [request],
        (parts) => (this.recovery = new RecoveryCheck({ ...parts, bound, makeHostileClient }))
      )
    }
    // The test's property does not expect the calls that follow, which repeat successful ones.
    this.findPending = undefined
    const succeeded = epoch.checkers.calls.filter(({ choice, result }) => choice && result?.ok)
    const mustComplete = succeeded.some((it) => it.mustComplete)
    const requests = succeeded.flatMap(
      (it) => (it.mustComplete === mustComplete && it.choice) || []
    )
    const { strategies, observer } = this.adversary
    if (requests.length === 0) return
    if (strategies.epilogue === "longRun" && this.options.crash)
      yield* this.runEpilogue(
        requests,
        (it) => (this.longRun = new LongRun({ ...it, mustComplete }))
      )
    const timeoutMs = Math.ceil(observer.baseTimeoutMs)
    if (strategies.epilogue !== "slowNetwork" || !strategies.allows("delay") || timeoutMs === 0)
      return
    // Simulated links have short timeouts, and would close instead of being slow.
    const { silenceMsMax, helloTimeoutMs } = this.limits
    const delayMsMax = Math.min(
      spec.stateful?.requires?.delayMsMax ?? Number.POSITIVE_INFINITY,
      this.options.network === "links"
        ? Math.min(silenceMsMax, helloTimeoutMs) / 4
        : Number.POSITIVE_INFINITY
    )
    yield* this.runEpilogue(
      requests,
      (it) => new SlowNetworkCheck({ ...it, timeoutMs, delayMsMax })
    )
  }

  /** Returns the lanes with a moving window that are in use, other than for a single decision. */
  private listUsedLanes(): ReadonlyArray<string> {
    const lanes = this.nodes.flatMap(({ running }) => [
      ...(running?.engine.state.lanes.values() ?? [])
    ])
    return lanes.flatMap(({ name, isStanding, lastUsed }) =>
      !isStanding && lastUsed > (this.declaredLanes[name]?.window === 1 ? 1 : 0) ? name : []
    )
  }

  /** @param requests what the epilogue's client sends, in rotation */
  private *runEpilogue(
    requests: ReadonlyArray<CallChoice>,
    make: (parts: EpilogueOptions) => Epilogue
  ): Steps<void> {
    const { crash, durable = true } = this.options
    const epoch = this.epochs.at(-1)!
    const { system } = epoch.plan
    // A client's endpoint number determines its learner. Pick a learner whose calls must complete.
    const endpoint = Object.keys(system.learners?.named ?? { all: true })
      .map((_, i) => PROBES_FROM + i)
      .find((end) => this.trust.mustProgress(end))
    const hasFailed = (this.violation ?? this.livenessFailure) !== undefined
    if (endpoint === undefined || hasFailed || this.options.hasFailed?.() === true) return
    const hosts = this.hosts.filter(({ node }) => system.rank(node) >= 0)
    const faulty = system.members.filter((node) => this.faulty.has(node))
    const random = this.random.fork()
    for (const timing of this.timings)
      Object.assign(timing, { delayMsMax: TIMELY_MS, slowPerMille: 0 })
    for (const host of hosts) host.forEachNode((node) => node.limitDiskLatency(TIMELY_MS))
    epoch.world.fetches.limitDelay(TIMELY_MS)
    const { allows } = this.adversary.strategies
    const probe = (this.probe ??= connectProbe({
      endpoint,
      epochs: this.getEpochViews(endpoint),
      limits: this.limits,
      random: random.fork(),
      signs: this.proofs,
      history: this.calls,
      nextNumber: () => ++this.lastCall
    }))
    const epilogue = make({
      random,
      epoch,
      hosts,
      outages: this.adversary.outages,
      faulty,
      tolerates: (nodes) => this.tolerates(system, new Set([...faulty, ...nodes]), endpoint),
      allows: { crash: crash && durable && allows("crash"), delay: allows("delay") },
      client: endpoint,
      log: this.adversary.log,
      call: (answered) => probe(requests[this.lastCall % requests.length]!, answered)
    })
    const isRestored = this.adversary.log.injected.some((it) => it.strategy === "diskRollback")
    const startMs = Math.max(this.time.nowMs, isRestored ? this.faultsEndMs + RESTORED_MS : 0)
    this.time.at(startMs, () => epilogue.start())
    yield* this.runUntil(() => epilogue.hasEnded)
    // Crashed nodes have restarted, so the ordinary checks apply to the extended run as well.
    this.isFinished = false
    this.watch()
    yield* this.runUntil(() => this.isFinished)
  }

  /** Returns true if the client's calls must still complete when these members have failed. */
  private tolerates(system: QuorumSystem, failed: ReadonlySet<NodeId>, client: Endpoint): boolean {
    const { spec, leader } = this.options
    if (leader !== undefined && failed.has(leader)) return false
    if (system.learners !== undefined) return this.getTrust(system, failed).mustProgress(client)
    const running = system.members.filter((node) => !failed.has(node))
    const set = RankSet.of(system.size, running.map(system.rank))
    const named = Object.values(resolveQuorums(system, spec.stateful?.quorums))
    return sumWeights(system, failed) <= system.faults && named.every((quorum) => quorum.has(set))
  }

  /** Runs the checks that need the finished run, such as the comparison of final states. */
  private *conclude(): Steps<void> {
    const { checkers: first } = this.epochs[0]!
    if (this.livenessFailure !== undefined) return first.fail(this.livenessFailure)
    for (const { node, nodes } of this.options.durable === false ? [] : this.hosts) {
      for (const [number, { running }] of nodes) {
        const { checkers } = this.epochs[number - 1]!
        if (!checkers.live.includes(node)) continue
        for (const entry of running?.engine.checkpoint().entries ?? []) {
          if (entry.kind === "installed")
            checkers.getAgreement(node).decisions.onFinalState(node, entry)
        }
      }
    }
    const executed = new Set<number>()
    for (const { checkers } of this.epochs) {
      yield* checkers.conclude()
      for (const { number, key } of checkers.calls) {
        const isAnswered = checkers.agreements.some(({ replies }) => replies.getResult(key ?? ""))
        if (!isAnswered) continue
        const detail = `call ${number} executed in two epochs`
        if (executed.has(number)) first.fail({ property: "P7", call: number, detail })
        executed.add(number)
      }
    }
  }
}
