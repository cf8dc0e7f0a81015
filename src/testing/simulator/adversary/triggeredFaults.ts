/**
 * Event-triggered faults: partitions and crashes that the protocol's own steps set off.
 *
 * A safety bug usually needs one node to take a step, such as a vote or a decision, of which the
 * others do not learn until they have changed leader. A partition at a random time seldom starts
 * within that step. A run is therefore a sequence of *stages*. Each waits for an event, such as the
 * first decision at a new index, and then replaces the partition, usually to isolate the node that
 * acted. The node that was isolated before rejoins, so successive quorums overlap as little as the
 * protocol allows. A stage may first crash nodes, or hold all messages until timers fire.
 *
 * Invariant: no link is held, no timer is late and no crash is pending once `onEnd` is called.
 *
 * @source Bano et al., Twins: BFT Systems Made Robust, OPODIS 2021 (partitions per round)
 */
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import { type Endpoint, formatNodes, isNode } from "../network/endpoints.ts"
import type { Network } from "../network/simNetwork.ts"
import type { SimHost } from "../replica/simHost.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import type { Coalition } from "./coalition.ts"
import type { FaultLog } from "./faultLog.ts"
import type { LateTimers } from "./lateTimers.ts"
import type { Outages } from "./outages.ts"
import { drawPartition, type Endpoints, type Partition } from "./partitions.ts"
import { DECIDED, type ProtocolEvent, type ProtocolObserver } from "./protocolObserver.ts"
import { type Planned, planStages, type Stage, type StagePlan } from "./stages.ts"
import { startStepCrashes } from "./stepCrashes.ts"
import { planStragglers } from "./stragglers.ts"
import type { Strategies } from "./strategies.ts"

/** A stage begins after this many events even if the one that it waits for has not occurred. */
const EVENTS_MAX = 20
/** The range of the time scale, which otherwise follows the protocol's longest timeout. */
const [TIMEOUT_MS_MIN, TIMEOUT_MS_MAX] = [250, 4000]
/** The longest delay of an action that should race with the messages in flight. */
const JITTER_MS = 20
/** The longest additional delay of a slow link. It exceeds the usual time for a node's step. */
const SLOW_MS_MAX = 40
/** Enough for a stage to begin between two consecutive messages on a link. */
const STRAGGLER_MS_MAX = 150
/** Enough for a few view changes with backoff. */
const SILENT_TIMEOUTS_MAX = 8
/** With the longest timeouts, the last straggler then still arrives before the faults must end. */
const STRAGGLING_TIMEOUTS = 25

export interface TriggeredFaultsOptions extends Endpoints {
  readonly time: VirtualTime
  readonly networks: ReadonlyArray<Network>
  readonly hosts: ReadonlyArray<SimHost>
  readonly outages: Outages
  /** The nodes that may crash, and the nodes that may fail permanently. */
  readonly crashing: ReadonlyArray<NodeId>
  readonly stopping: ReadonlyArray<NodeId>
  readonly coalitions: ReadonlyArray<Coalition>
  readonly observer: ProtocolObserver
  readonly timers: LateTimers
  readonly strategies: Strategies
  readonly log: FaultLog
  /** The calls that are waiting for a stage. The stages remove and start them. */
  readonly deferred: Array<() => void>
  /** Returns true if some client is waiting for a result. */
  readonly isBusy: () => boolean
  readonly onEnd: () => void
}

/** Completes the description of a fault with the event that triggered it. */
type Explain = (text: string) => string

export class TriggeredFaults {
  private readonly options: TriggeredFaultsOptions
  private readonly random: Prng
  private readonly plan: StagePlan
  /** The nodes that have yet to stop, with the position of that fault. */
  private readonly stops: Map<NodeId, number>
  private current: Partition | undefined
  /** The node whose step started the current pause. */
  private paused: NodeId | undefined
  private hasBegun = false
  private isOver = false

  constructor(options: TriggeredFaultsOptions) {
    const { strategies, log, stopping, timers, nodes } = options
    this.options = options
    this.random = strategies.random.fork()
    this.plan = planStages(this.random, strategies, log, options.byzantine.size > 0)
    const stops = log.plan(stopping.map((node) => ({ node })))
    this.stops = new Map(stops.map(({ node, position }) => [node, position]))
    const { lateNode, lateMinority } = this.plan
    const late = lateNode?.random.pick(nodes)
    if (lateNode) timers.postpone(lateNode.position, `node ${late}`, (it) => it === late)
    // A node whose timers stop while it is isolated rejoins as if no time had passed.
    if (lateMinority)
      timers.postpone(lateMinority.position, "isolated nodes", (it) =>
        this.paused === undefined ? this.isIsolated(it) : it === this.paused
      )
  }

  start(): void {
    const { time, strategies } = this.options
    const { opening, stragglers, hasStepCrashes } = this.plan
    time.at(strategies.endMsMax, () => this.end())
    if (hasStepCrashes) startStepCrashes(this.options, this.random.fork())
    if (stragglers === "instead") return this.straggle()
    if (stragglers === "also") this.delayMessages(500, () => [STRAGGLER_MS_MAX])
    this.slowLinks(this.random)
    if (opening === undefined) this.arm()
    else this.begin(opening)
  }

  /** Delays single messages by whole timeouts, for as long as the clients have calls to make. */
  private straggle(): void {
    const { time, isBusy, deferred } = this.options
    const random = this.random.fork()
    const getTimeoutMs = () => Math.min(this.timeoutMs, TIMEOUT_MS_MAX / 2)
    this.delayMessages(random.pick([500, 800]), () => [
      JITTER_MS,
      getTimeoutMs(),
      3 * getTimeoutMs()
    ])
    const fromMs = time.nowMs
    const poll = (): void => {
      const timeouts = (time.nowMs - fromMs) / getTimeoutMs()
      if (timeouts < STRAGGLING_TIMEOUTS && (timeouts < 1 || isBusy() || deferred.length > 0)) {
        if (!isBusy() || random.chance(300)) this.releaseCalls(random)
        return time.after(getTimeoutMs() >> 2, poll)
      }
      this.delayMessages(0, () => [])
      time.after(3 * getTimeoutMs(), () => this.end())
    }
    poll()
  }

  private delayMessages(perMille: number, listScalesMs: () => ReadonlyArray<number>): void {
    const { log } = this.options
    const links = this.listLinks()
    const planned =
      perMille > 0 ? planStragglers(links, perMille, listScalesMs, this.random.fork(), log) : []
    this.forEachLink((network, from, to) => {
      const gate = network.getGate(from, to)
      if (gate !== undefined)
        gate.drawDelayMs = planned.find((it) => it.from === from && it.to === to)?.drawDelayMs
    })
  }

  private get timeoutMs(): number {
    const { timeoutMs } = this.options.observer
    return Math.max(TIMEOUT_MS_MIN, Math.min(TIMEOUT_MS_MAX, Math.ceil(timeoutMs)))
  }

  private isIsolated(node: NodeId): boolean {
    return this.current?.isInside(node) === true
  }

  /** Waits for the event that begins the next stage, or for the group to stall. */
  private arm(actor?: NodeId): void {
    const { time, observer, nodes } = this.options
    const stage = this.plan.stages.shift()
    const random = stage?.random ?? this.random
    const { favorsProposals } = this.plan
    const name =
      stage?.step === undefined ? DECIDED : observer.pickStep(stage.step, favorsProposals)
    const isFirst = name === DECIDED || favorsProposals
    const count = isFirst || random.chance(800) ? 1 : 1 + random.below(nodes.length)
    // One phase may carry several steps of a protocol.
    let skipped = !isFirst && random.chance(200) ? 1 + random.below(2) : 0
    let events = EVENTS_MAX
    const patience = 2 + random.below(2)
    const armedMs = time.nowMs
    let activeMs: number | undefined
    const onEvent = (event: ProtocolEvent): void => {
      // The actor's own step may have several effects, and an isolated node affects nobody.
      if ((event.node === actor && time.nowMs === armedMs) || this.isIsolated(event.node)) return
      const isAwaited = event.name === name && event.nodes.length === count && skipped-- <= 0
      if (event.isRetry && !isAwaited) return
      if (event.name !== DECIDED || !observer.hasPhases) activeMs = time.nowMs
      if (!isAwaited && (event.nodes.length > 1 || --events > 0)) return
      observer.onEvent = undefined
      if (stage === undefined) time.after(0, () => this.end())
      else this.begin(stage, event)
    }
    const poll = (): void => {
      if (observer.onEvent !== onEvent) return
      const quietMs = patience * this.timeoutMs
      // A group may keep producing events without making progress.
      const dueMs = Math.min((activeMs ?? armedMs) + quietMs, armedMs + 3 * quietMs)
      if (time.nowMs < dueMs) return time.at(dueMs, poll)
      observer.onEvent = undefined
      this.onQuiet(stage, activeMs !== undefined)
    }
    observer.onEvent = onEvent
    poll()
  }

  /** @param wasActive whether any node has sent a new message since the last stage */
  private onQuiet(stage: Stage | undefined, wasActive: boolean): void {
    const { isBusy, deferred, log } = this.options
    if (stage === undefined) return this.end()
    // Nodes can take seconds to start, so a quiet start means nothing.
    if (!this.hasBegun) return this.begin(stage)
    // An idle group that needed no messages for its last calls has decided all that it ever will.
    if (!isBusy()) return wasActive && deferred.length > 0 ? this.begin(stage) : this.end()
    // A stall without a partition may be a liveness bug, which further faults could hide.
    if (this.current === undefined) return this.end()
    if (stage.random.chance(500)) return this.begin(stage)
    log.add(stage.position, this.current.shape, "the network healed")
    this.partition(undefined, stage.random)
    this.arm()
  }

  private begin(stage: Stage, event?: ProtocolEvent): void {
    const { time, log, nodes, byzantine, coalitions } = this.options
    const { plan } = this
    const { position, random, restart, pause } = stage
    this.hasBegun = true
    const actor =
      event?.node ?? random.shuffled(nodes).find((it) => !byzantine.has(it)) ?? nodes[0]!
    const explain: Explain = (text) => {
      if (event === undefined) return text
      const subject = text.startsWith(`node ${actor} `) ? "it" : `node ${actor}`
      return `${text} after ${subject} ${event.describe()}`
    }
    const isSilence = random.chance(plan.silence) && event !== undefined && coalitions.length > 0
    if (!isSilence) this.releaseCalls(random)
    this.slowLinks(random)
    if (random.chance(300)) time.after(random.below(JITTER_MS), () => this.stop(actor, explain))
    if (restart !== undefined) this.restart(restart, actor, explain)
    if (restart?.random.chance(200)) return this.arm(actor)
    if (event !== undefined && random.chance(plan.conceal))
      for (const coalition of coalitions) coalition.conceal(actor, position, random.fork())
    const proceed = (): void => {
      this.paused = undefined
      if (this.isOver) return
      if (isSilence) return this.awaitProgress(stage, explain)
      this.divide(stage, event ? this.pickMinority(stage, event) : [actor], explain)
      this.arm(actor)
    }
    if (pause === undefined || event === undefined) return proceed()
    const pauseMs = pause.random.below(3 * this.timeoutMs)
    const text = `all messages between nodes were held for ${pauseMs} ms`
    log.add(pause.position, "pause", explain(text))
    this.hold((from, to) => isNode(from) && isNode(to), pause.random)
    this.paused = actor
    time.after(pauseMs, proceed)
  }

  /** Returns the nodes that have taken a step, or sometimes a node that must not learn of it. */
  private pickMinority({ step, random }: Stage, event: ProtocolEvent): ReadonlyArray<NodeId> {
    const { nodes, byzantine } = this.options
    const { to = nodes } = event
    const unaware = to.filter((it) => !event.nodes.includes(it) && !byzantine.has(it))
    const canBeUnaware = step !== undefined && unaware.length > 0 && !this.plan.favorsProposals
    const isUnaware = canBeUnaware && random.chance(200)
    return isUnaware ? [random.pick(unaware)] : event.nodes.toReversed()
  }

  private divide(stage: Stage, minority: ReadonlyArray<NodeId>, explain: Explain): void {
    const { position, random } = stage
    const { shape, bridges } = this.plan
    const partition = shape && drawPartition(shape, minority, this.options, bridges, random)
    if (partition) this.options.log.add(position, partition.shape, explain(partition.text))
    this.partition(partition, random)
  }

  /** Slows each link differently, or several nodes would take a step before a stage can react. */
  private slowLinks(random: Prng): void {
    const untilMs = this.isOver ? 0 : this.options.strategies.endMsMax
    if (!this.plan.hasSlowLinks) return
    this.forEachLink((network, from, to) => {
      if (isNode(from) && isNode(to))
        network.delay(from, to, { delayMs: random.below(SLOW_MS_MAX), untilMs })
    })
  }

  private releaseCalls(random: Prng): void {
    const { time, deferred } = this.options
    for (let calls = 1 + random.below(2); calls > 0 && deferred.length > 0; calls--)
      time.after(random.below(JITTER_MS), deferred.splice(random.below(deferred.length), 1)[0]!)
  }

  /**
   * Tests liveness: the correct nodes must complete the pending calls without the Byzantine nodes.
   * If they do not do so soon, the faults end, and the silence becomes permanent.
   */
  private awaitProgress({ position, random }: Stage, explain: Explain): void {
    const { time, log, byzantine, coalitions, isBusy } = this.options
    const silent = formatNodes([...byzantine])
    log.add(position, "silence", explain(`the network healed and ${silent} fell silent`))
    this.partition(undefined, random)
    this.hold((from) => byzantine.has(from), random)
    const dueMs = time.nowMs + SILENT_TIMEOUTS_MAX * this.timeoutMs
    const poll = (): void => {
      if (this.isOver) return
      if (!isBusy()) {
        log.add(position, "silence", `${silent} resumed`)
        this.partition(undefined, random)
        this.releaseCalls(random)
        return this.arm()
      }
      if (time.nowMs < dueMs) return time.after(JITTER_MS, poll)
      for (const coalition of coalitions) coalition.fallSilent()
      this.end()
    }
    poll()
  }

  /** Crashes the actor, which may lose its step, or the nodes that must remember their votes. */
  private restart({ position, random }: Planned, actor: NodeId, explain: Explain): void {
    const { time, log, hosts, outages, nodes, crashing } = this.options
    const voters = nodes.filter((it) => it !== actor && !this.isIsolated(it))
    const targets = random
      .pick([[actor], [actor], voters, voters, voters, nodes, [random.pick(nodes)]])
      .filter((it) => crashing.includes(it))
    const downMs = 1 + random.below(random.chance(800) ? 50 : 3 * this.timeoutMs)
    time.after(random.below(random.pick([1, JITTER_MS])), () => {
      const victims = outages.admit(targets)
      if (this.isOver || victims.length === 0) return
      log.add(position, "restart", explain(`${formatNodes(victims)} crashed for ${downMs} ms`))
      for (const host of hosts) if (victims.includes(host.node)) host.restart(downMs)
    })
  }

  /** Makes a node fail permanently, if it is one of those that may. */
  private stop(node: NodeId, explain: Explain = (text) => text): void {
    const position = this.stops.get(node)
    if (position === undefined || !this.options.outages.allows(node)) return
    this.stops.delete(node)
    this.options.log.add(position, "stop", explain(`node ${node} failed permanently`))
    for (const host of this.options.hosts) if (host.node === node) host.loseDisk(1, false)
  }

  private partition(next: Partition | undefined, random: Prng): void {
    this.current = next
    const leaks = next?.shape === "mute" && random.chance(400)
    this.hold(next?.isHeld ?? (() => false), random, leaks ? [0, 1, 1, 2] : [0])
  }

  /** @param allowances the possible numbers of messages that a link lets pass before it is held */
  private hold(isHeld: Partition["isHeld"], random: Prng, allowances = [0]): void {
    this.forEachLink((network, from, to) => {
      const gate = network.getGate(from, to)
      if (isHeld(from, to)) gate?.close(random.pick(allowances))
      else gate?.open(random)
    })
  }

  private forEachLink(act: (network: Network, from: Endpoint, to: Endpoint) => void): void {
    for (const network of this.options.networks)
      for (const [from, to] of this.listLinks()) act(network, from, to)
  }

  /** Returns both directions of each link. */
  private listLinks(): ReadonlyArray<readonly [from: Endpoint, to: Endpoint]> {
    const { nodes, clients } = this.options
    return nodes.flatMap((node, i) =>
      [...nodes.slice(i + 1), ...clients].flatMap((other) => [
        [node, other] as const,
        [other, node] as const
      ])
    )
  }

  private end(): void {
    const { observer, timers, onEnd } = this.options
    if (this.isOver) return
    this.isOver = true
    observer.onEvent = observer.onStep = undefined
    timers.resume()
    this.delayMessages(0, () => [])
    for (const node of [...this.stops.keys()]) this.stop(node)
    this.partition(undefined, this.random)
    this.slowLinks(this.random)
    onEnd()
  }
}
