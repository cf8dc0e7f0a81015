/**
 * Measures a protocol's throughput and latency in virtual time. Nodes run the production code, but
 * the clock advances only by the configured costs. The result does not depend on the machine, which
 * can therefore measure groups that are far too large for it to run in real time.
 *
 * This module connects the nodes' cores with its own network, because the simulator needs three
 * times as much CPU time for a group of 100 nodes.
 */

import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import { LIMITS, type Limits } from "../base/limits.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { ThresholdScheme } from "../base/ports.ts"
import { Prng } from "../base/prng.ts"
import { sha256 } from "../base/sha256.ts"
import { Bundler } from "../client/bundler.ts"
import { CallTable } from "../client/callTable.ts"
import { deriveGroup } from "../group/requirements.ts"
import type { Protocol } from "../protocol/protocol.ts"
import type { FaultModel } from "../quorum/FaultModel.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { ProtocolSpec } from "../server/engine/types/protocol.ts"
import type { CoreOptions, CoreParts } from "../server/node.ts"
import { makeCore } from "../server/node.ts"
import type { ReplicaCore } from "../server/replicaCore.ts"
import { DecisionMeter, type Decisions } from "../telemetry/decisionMeter.ts"
import {
  LoadGenerator,
  type LoadResult,
  type Operation,
  summarize,
  type Tally
} from "../telemetry/loadGenerator.ts"
import { encodeMessage } from "../wire/envelope.ts"
import { makeSessionKey } from "../wire/messages/laneKey.ts"
import type { ClientMessage, Message, PeerMessage, Reply } from "../wire/messages/message.ts"
import type { Keyring } from "../wire/signedBytes.ts"
import type { Attack } from "./Attack.ts"
import { makeAttackPorts } from "./attackPorts.ts"
import { formatReason } from "./linearizability/propertyViolation.ts"
import type { Options } from "./simulationOptions.ts"
import {
  checkSites,
  findSiteIndex,
  getNodeSite,
  makeUplinks,
  type Sites,
  type Uplinks,
  WanPath
} from "./simulator/network/sites.ts"
import { START_MS } from "./simulator/network/world.ts"
import { findHandler, isEffect } from "./simulator/replica/runEffect.ts"
import { SimEffects } from "./simulator/replica/simEffects.ts"
import { SimProofs } from "./simulator/replica/simProofs.ts"
import { buildInitialSystem } from "./simulator/run/randomGroup.ts"
import { makeProgramServices } from "./simulator/time/effectServices.ts"
import { runSteps, type Steps, UserCode } from "./simulator/time/userCode.ts"
import { VirtualTime } from "./simulator/time/virtualTime.ts"

/**
 * The CPU cost model of {@link measure}, in microseconds. Each node is single-threaded, so messages
 * queue while it is busy. Only `share`, `verifyShare` and `combine` occupy a second thread.
 * @inline
 */
export interface Costs {
  /** The cost of sending or receiving one message. */
  readonly message: number
  /**
   * The cost of one turn, in which a node handles all the messages that have queued up.
   * @defaultValue 0
   */
  readonly turn?: number
  /**
   * The cost of sending or receiving one frame, which batches the messages for one recipient.
   * @defaultValue 0
   */
  readonly frame?: number
  /**
   * The cost of each byte that a node sends or receives, for example for hashing or erasure coding.
   * @defaultValue 0
   */
  readonly byte?: number
  /**
   * The cost of creating or verifying one signature.
   * @defaultValue 0
   */
  readonly signature?: number
  /**
   * The cost of creating one share in a phase that sets `scheme = THRESHOLD`.
   * @defaultValue 0
   */
  readonly share?: number
  /**
   * The cost of verifying one share or one threshold signature.
   * @defaultValue 0
   */
  readonly verifyShare?: number
  /**
   * The cost of combining a quorum of shares into a threshold signature.
   * @defaultValue 0
   */
  readonly combine?: number
}

/** The group, cost model and load of {@link measure}. All durations are in virtual time. */
export interface MeasureOptions extends Pick<Options<never>, "f" | "quorums" | "weights"> {
  /** The number of nodes. */
  readonly nodes: number
  /**
   * The fault model, which determines the quorum sizes.
   * @defaultValue the model that the protocol requires, or else "crash"
   */
  readonly model?: FaultModel
  /** The CPU costs of each node, in microseconds. */
  readonly costUs: Costs
  /** Overrides for the nodes' resource limits. */
  readonly limits?: Partial<Limits>
  /**
   * The network topology.
   * @defaultValue a network without delay
   */
  readonly sites?: Sites
  /**
   * The name of the client's site.
   * @defaultValue the first site
   */
  readonly site?: string
  /**
   * The number of calls that a closed loop keeps in flight. Ignored if `ratePerSec` is set.
   * @defaultValue 64
   */
  readonly inflight?: number
  /**
   * The number of clients among which a closed loop divides its calls.
   * @defaultValue 1, and another for every 512 calls in flight
   */
  readonly clients?: number
  /** Selects an open loop, which starts this many calls per second regardless of completions. */
  readonly ratePerSec?: number
  /**
   * The duration of the warm-up, in seconds.
   * @defaultValue 1
   */
  readonly warmupSeconds?: number
  /**
   * The duration of the measurement, in seconds.
   * @defaultValue 5
   */
  readonly seconds?: number
  /**
   * The node failures to inject, at most one per node.
   * @defaultValue none
   */
  readonly faults?: ReadonlyArray<Fault>
  /**
   * Makes one call before the warm-up, so that the first election is not measured.
   * @defaultValue false
   */
  readonly awaitsFirstCall?: boolean
  /**
   * Changes how each node is built, for example to give it a log.
   * @internal
   */
  readonly decorateCore?: (options: CoreOptions, time: VirtualTime) => CoreOptions
}

/**
 * A node failure that {@link measure} injects.
 * @inline
 */
export interface Fault {
  /**
   * The ID of the node that fails. `"leader"` is the node that most nodes follow at that time, and
   * `"other"` is the node with the highest ID that has not failed yet.
   */
  readonly node: NodeId | "leader" | "other"
  /** The time of the failure, in seconds after the warm-up. It is negative during the warm-up. */
  readonly afterSeconds: number
  /**
   * Makes the node Byzantine from that time on.
   * @defaultValue the node crashes
   */
  readonly attack?: Attack
  /**
   * Whether the connections of a crashed node stay open, as they do if its process is paused.
   * @defaultValue false
   */
  readonly isSilent?: boolean
}

/**
 * The result of {@link measure}. A value per call is not finite if no call succeeded. Messages and
 * bytes are counted from the last fault, or else from the start of the warm-up.
 */
export interface Measurement extends LoadResult {
  /** The number of phase messages and replies that the nodes sent per call. */
  readonly messagesPerOp: number
  /** The number of other messages per second, such as the nodes' periodic progress reports. */
  readonly controlMessagesPerSec: number
  /**
   * The bytes that all nodes together sent per successful call. This counts every encoded message,
   * including replies and control messages, but neither the client's requests nor link framing.
   */
  readonly bytesPerOp: number
  /** The part of `bytesPerOp` that the node with the most outgoing bytes sent. */
  readonly busiestBytesPerOp: number
  /** Each node's part of `bytesPerOp`, in the order of their IDs. */
  readonly bytesPerOpByNode: ReadonlyArray<number>
  /**
   * The time that `costUs` charged all nodes per call, in microseconds. It serves to calibrate
   * those costs, and does not predict CPU time.
   */
  readonly chargedUsPerOp: number
  /** Each node's decisions, or an empty list if the protocol has no state machine. */
  readonly decisionsByNode: ReadonlyArray<Decisions>
}

/**
 * Measures a protocol's throughput and latency in virtual time. The nodes run the production code,
 * but only the costs in `options` take time: the clients and the disks are infinitely fast. The
 * result is deterministic, and the group can be larger than one machine could run. Effects that
 * handlers return use the services of the calling Effect, and sleep in virtual time.
 *
 * @param protocol the implementation to measure
 * @param call one client operation, which is run repeatedly
 * @param options the group, the cost model and the load
 * @returns an Effect that succeeds with the measurement. Invalid options cause a defect.
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import type { Protocol } from "quorate"
 * import { Simulation } from "quorate/testing"
 * import { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"
 *
 * declare const Bracha: Protocol<ReliableBroadcast, never>
 *
 * const call = ReliableBroadcast.use((client) => client.broadcast({ text: "a" }))
 * const { opsPerSec, p99Us } = await Effect.runPromise(
 *   Simulation.measure(Bracha, call, { nodes: 16, model: "byzantine", costUs: { message: 5 } })
 * )
 * ```
 */
export const measure = <Self, R, A, E, RC>(
  protocol: Protocol<Self, R>,
  call: Effect.Effect<A, E, RC>,
  options: MeasureOptions
): Effect.Effect<Measurement, never, R | Exclude<RC, Self>> =>
  Effect.flatMap(Effect.context<R | Exclude<RC, Self>>(), (context) => {
    const services = context as Context.Context<never>
    const group = new MeasuredGroup(protocol.spec, options, services)
    const runners: Array<ReturnType<typeof Effect.runForkWith<never>>> = []
    const connect = () => {
      const calls = group.addClient()
      const { system, limits, time } = group
      const bundler = new Bundler(limits, {
        defer: (task) => time.at(time.nowMs, task),
        start: (spec) => {
          const id = calls.start(spec)
          return () => calls.cancel(id)
        }
      })
      const client = protocol["~quorate/Protocol"].client({
        system,
        nodes: () => calls.nodes(),
        start: (spec) => bundler.start(spec, system)
      })
      return Effect.runForkWith(Context.mergeAll(services, client, group.effectServices))
    }
    const steps = group.measure((done, client) => {
      const run = (runners[client] ??= connect())
      run(call as Effect.Effect<A, E>).addObserver((exit) => done(Exit.isFailure(exit)))
    })
    return Effect.ensuring(
      runSteps(steps),
      Effect.sync(() => group.userCode.close())
    )
  })

/** A batch of messages for one endpoint: a node's ID, or the negated route of a client. */
type Frame = Array<Message>
const isClient = (endpoint: number): boolean => endpoint < 0
/** How long the first call may take, and the last calls after the load has stopped. */
const WAIT_MS_MAX = 10_000

/** The nodes, the clients and the network of one measurement. */
class MeasuredGroup {
  readonly system: QuorumSystem
  private readonly clients: Array<CallTable> = []
  readonly effectServices: Context.Context<never>
  readonly time = new VirtualTime()
  readonly userCode = new UserCode((it) => this.abort(formatReason(it)))
  private failure: string | undefined
  /** The last error of a handler or of its Effect. */
  handlerError: string | undefined
  readonly random = new Prng(1)
  readonly options: MeasureOptions
  readonly limits: Limits
  readonly nodes: ReadonlyArray<MeasuredReplica>
  readonly proofs: SimProofs | undefined
  private readonly paths = new Map<number, WanPath>()
  private readonly uplinks: Uplinks
  /** Running totals over all nodes. `timedMessages` counts control messages. */
  readonly work = { messages: 0, timedMessages: 0 }

  constructor(spec: ProtocolSpec, options: MeasureOptions, services: Context.Context<never>) {
    const { nodes, sites, faults = [] } = options
    if (sites !== undefined) checkSites(sites)
    checkFaults(faults, nodes)
    this.uplinks = makeUplinks(sites)
    this.options = options
    this.limits = { ...LIMITS, ...options.limits }
    const { time, random, limits } = this
    this.system = buildInitialSystem({ ...options, ...deriveGroup(spec, options), spec }, nodes)
    const ids = this.system.members
    const nowMs = this.clock.nowMs
    this.effectServices = makeProgramServices(random, nowMs, (ms, run) =>
      time.at(time.nowMs + ms, run)
    )
    this.proofs = SimProofs.of(spec, ids)
    this.nodes = ids.map((id) => new MeasuredReplica(id, spec, this, services))
    for (const { id, core } of this.nodes) {
      // A node without a WAL may have voted before it restarted, so it normally abstains from all
      // client sessions that could have been opened by then. These nodes have never run, so their
      // start time is backdated to let them serve new sessions immediately.
      core.begin(nowMs(), nowMs() - limits.sessionAheadMsMax - 1)
      for (const peer of ids) if (peer !== id) core.peerUp(peer, `${peer}`)
    }
  }

  addClient(): CallTable {
    const { system, limits, clock, time, random, proofs } = this
    const route = this.clients.length + 1
    const key = proofs?.makeClientKey(`client ${route}`, random)
    const calls: CallTable = new CallTable({
      system,
      // These nodes never restart, so the client need not wait for one that has exited.
      durable: true,
      limits,
      ports: {
        clock,
        sessionKey: (openedMs) =>
          key === undefined
            ? makeSessionKey(openedMs, random.bytes(16))
            : key.createSession(openedMs),
        random: (below) => random.below(below),
        wake: (atMs) => time.at(Math.max(atMs - START_MS, time.nowMs), () => calls.tick()),
        send: (node, message) => {
          const signed = key === undefined ? message : proofs!.signRequest(key, message)
          this.transmit(-route, node, [signed], getFrameSize([signed]), time.nowMs)
          return true
        }
      }
    })
    for (const { id, core, hasExited } of this.nodes)
      if (!hasExited)
        calls.linkUp(id, { clockMs: clock.nowMs(), expiryWatermarkMs: core.expiryWatermarkMs })
    this.clients.push(calls)
    return calls
  }

  readonly clock = { nowMs: () => START_MS + Math.floor(this.time.nowMs) }

  /** Delivers a frame after the network delay, in FIFO order with earlier frames on its path. */
  transmit(from: NodeId, to: NodeId, frame: Frame, bytes: number, leavesMs: number): void {
    const arrivesMs = this.drawArrivalMs(from, to, bytes, leavesMs)
    this.time.at(arrivesMs, () => {
      if (!isClient(to)) return this.nodes[to - 1]!.receive(from, frame, bytes)
      for (const reply of frame) this.clients[-to - 1]!.onReply(from, reply as Reply)
    })
  }

  private drawArrivalMs(from: NodeId, to: NodeId, bytes: number, leavesMs: number): number {
    const { sites, site } = this.options
    if (sites === undefined) return leavesMs
    const key = from * 4 * LIMITS.membersMax + to
    const getSite = (end: NodeId) =>
      isClient(end) ? findSiteIndex(sites, site) : getNodeSite(sites, end)
    const uplink = isClient(from) ? undefined : this.uplinks(from)
    const path = this.paths.get(key) ?? new WanPath(sites, getSite(from), getSite(to), uplink)
    this.paths.set(key, path)
    return path.send(bytes, leavesMs, (below) => this.random.below(below))
  }

  /** Ends the measurement with a defect after the current event. */
  abort(reason: string): void {
    this.failure ??= reason
  }

  private *runWhile(condition: () => boolean): Steps<void> {
    while (condition() && this.time.next()) {
      while (this.userCode.mustSettle()) yield
      if (this.failure !== undefined) throw new Error(this.failure)
    }
  }

  private *workUntil(ms: number) {
    yield* this.runWhile(() => this.time.nowMs < ms)
    const busyMs = this.nodes.reduce((sum, node) => sum + node.getBusyMs(ms), 0)
    const decisionsByNode = this.nodes.flatMap(({ meter }) => meter?.take() ?? [])
    return { ...this.work, busyMs, decisionsByNode }
  }

  private *awaitCall(operation: Operation): Steps<void> {
    const { time } = this
    let hasEnded = false
    time.at(0, () => operation(() => (hasEnded = true), 0))
    yield* this.runWhile(() => !hasEnded && time.nowMs < WAIT_MS_MAX)
    this.resetTraffic()
  }

  private resetTraffic(): void {
    this.work.messages = 0
    for (const node of this.nodes) node.sentBytes = 0
  }

  *measure(operation: Operation): Steps<Measurement> {
    const { time, nodes } = this
    const { inflight = 64, ratePerSec, warmupSeconds = 1, seconds = 5, faults = [] } = this.options
    const early = faults.filter(
      (it) => this.options.awaitsFirstCall === true && it.afterSeconds <= -warmupSeconds
    )
    for (const fault of early) time.at(0, () => this.fail(fault))
    if (this.options.awaitsFirstCall === true) yield* this.awaitCall(operation)
    const startMs = time.nowMs
    const fromMs = startMs + warmupSeconds * 1000
    const load = new LoadGenerator(operation, time)
    const tallies: Array<Tally> = []
    time.at(fromMs, () => load.measure(seconds, (tally) => tallies.push(tally)))
    if (faults.some((it) => it.afterSeconds === 0)) time.at(fromMs, () => load.includePending())
    time.at(startMs, () => load.start({ inflight, ratePerSec, clients: this.options.clients }))
    let uncounted = 0
    for (const fault of faults.filter((it) => !early.includes(it)))
      time.at(Math.max(0, fromMs + fault.afterSeconds * 1000), () => {
        this.fail(fault)
        uncounted = load.succeeded
        this.resetTraffic()
      })
    const before = yield* this.workUntil(fromMs)
    const after = yield* this.workUntil(fromMs + seconds * 1000)
    yield* this.runWhile(() => tallies.length === 0)
    // Large batches are sent in bursts, so any period would include the bytes of calls that it
    // does not count. Traffic is therefore counted until all calls have ended.
    const endMs = time.nowMs + WAIT_MS_MAX
    yield* this.runWhile(() => load.pending.size > 0 && time.nowMs < endMs)
    if (load.succeeded === 0 && this.handlerError !== undefined)
      throw new Error(`no call succeeded: ${this.handlerError}`)
    const result = summarize(tallies)
    const calls = load.succeeded - uncounted
    const bytesPerOpByNode = nodes.map(({ sentBytes }) => sentBytes / calls)
    return {
      ...result,
      messagesPerOp: this.work.messages / calls,
      controlMessagesPerSec: (after.timedMessages - before.timedMessages) / seconds,
      bytesPerOp: bytesPerOpByNode.reduce((sum, bytes) => sum + bytes),
      busiestBytesPerOp: Math.max(...bytesPerOpByNode),
      bytesPerOpByNode,
      decisionsByNode: after.decisionsByNode,
      chargedUsPerOp: (1000 * (after.busyMs - before.busyMs)) / result.operations
    }
  }

  private findNode({ node }: Fault): MeasuredReplica | undefined {
    if (node === "other") return this.nodes.findLast(({ fault }) => fault === undefined)
    if (node !== "leader") return this.nodes[node - 1]
    const countFollowers = ({ id }: MeasuredReplica) =>
      this.nodes.filter(({ engine }) => engine.status.leader === id).length
    const [leader] = this.nodes.toSorted((a, b) => countFollowers(b) - countFollowers(a))
    return countFollowers(leader!) > 0 ? leader : undefined
  }

  private fail(fault: Fault): void {
    const faulty = this.findNode(fault)
    if (faulty === undefined)
      return this.abort(`no node is the ${fault.node} at the time of the fault`)
    const [{ id: node }, { attack, isSilent }] = [faulty, fault]
    if (faulty.fault !== undefined)
      return this.abort(`the fault names node ${node} twice, because it is the leader`)
    faulty.fault = fault
    if (attack !== undefined) return
    faulty.core.stop()
    if (isSilent === true) return
    faulty.hasExited = true
    // Each peer notices the crash only after the frames that the node had already sent arrive.
    const onceClosed = (to: NodeId, then: () => void) =>
      this.time.at(
        this.drawArrivalMs(node, to, 0, Math.max(faulty.busyUntilMs, this.time.nowMs)),
        then
      )
    for (const [i, calls] of this.clients.entries())
      onceClosed(-i - 1, () => calls.linkDown(node, "its process has exited"))
    for (const { id, core } of this.nodes)
      if (id !== node) onceClosed(id, () => core.peerDown(node))
  }
}

/** @throws RangeError unless each fault names a different member */
const checkFaults = (faults: ReadonlyArray<Fault>, nodes: number): void => {
  for (const [i, { node }] of faults.entries()) {
    if (node === "other") continue
    if (node !== "leader" && !(Number.isInteger(node) && node >= 1 && node <= nodes))
      throw new RangeError(`invalid faults[${i}].node ${node}: expected a node from 1 to ${nodes}`)
    if (faults.findIndex((other) => other.node === node) < i)
      throw new RangeError(`invalid faults[${i}].node ${node}: expected one fault per node`)
  }
}

/** Like `ReplicaEndpoint`, sends only a digest if another node is designated to reply in full. */
const toDigestReply = (reply: Reply): Reply =>
  reply.code !== undefined || reply.node === undefined
    ? reply
    : { ...reply, body: sha256(reply.body) }

const getFrameSize = (frame: Frame): number =>
  frame.reduce((bytes, message) => bytes + encodeMessage(message).length, 0)

/** A single-threaded node that charges virtual CPU time for its work. */
class MeasuredReplica {
  readonly id: NodeId
  readonly core: ReplicaCore
  readonly engine: CoreParts["engine"]
  readonly meter: DecisionMeter | undefined
  private readonly group: MeasuredGroup
  /** The outgoing frames of the current turn, by recipient. */
  private readonly frames = new Map<NodeId, Frame>()
  /** The cost of received frames and of signatures, which the next call of `turn` charges. */
  private pendingCostMs = 0
  /** The time at which the node's last turn ends. */
  busyUntilMs = 0
  sentBytes = 0
  /** The fault that has struck this node. */
  fault: Fault | undefined
  hasExited = false
  private busyMs = 0

  constructor(
    id: NodeId,
    spec: ProtocolSpec,
    group: MeasuredGroup,
    services: Context.Context<never>
  ) {
    this.id = id
    this.group = group
    const { time, clock, system, random, limits } = group
    const keyring = group.proofs?.makeMemberKeyring(id, system, (then) => time.at(time.nowMs, then))
    let effects: SimEffects | undefined
    const makeEffects = () =>
      new SimEffects({
        node: id,
        random,
        services,
        layer: Layer.empty,
        userCode: group.userCode,
        nowMs: clock.nowMs,
        later: (delayMs, then) => time.at(time.nowMs + delayMs, then),
        connect: () => ({ context: Context.empty(), kill: () => {} }),
        fail: (it) => group.abort(formatReason(it)),
        memory: engine.state.memory
      })
    this.meter = spec.stateful?.stateMachine && new DecisionMeter(() => time.nowMs)
    const options: CoreOptions = {
      decorateEngine: this.meter?.decorateEngine,
      self: id,
      system,
      protocols: [spec],
      limits,
      wal: undefined,
      isEffect,
      secret: () => random.bytes(16),
      ...(keyring && { keyring: this.withSignatureCost(keyring) }),
      ports: {
        clock,
        sendToPeer: (peer, message) => this.send(peer, message),
        sendToClient: (route, reply) => this.send(-route, toDigestReply(reply)),
        run: (token, effect, about) => {
          const { name } = findHandler(engine.state, token)
          effects ??= makeEffects()
          effects.start(`the handler ${name}`, token, effect, about, (result) =>
            time.at(time.nowMs, () => core.handleEffectResult(token, result))
          )
        },
        interrupt: (token) => effects?.interrupt(token),
        report: (type, detail) => {
          if (type === "effect_failed" || type === "handler_threw") group.handlerError = detail
        },
        halt: (reason) => {
          throw new Error(`node ${id} halted: ${reason}`)
        },
        wake: () => time.at(time.nowMs, () => this.turn()),
        wakeAt: (atMs) =>
          time.at(Math.max(atMs - START_MS, time.nowMs), () => this.core.handleTimer())
      }
    }
    const plain = { ...options, ports: this.makePorts(options) }
    const { core, engine }: CoreParts = makeCore(group.options.decorateCore?.(plain, time) ?? plain)
    core.boot(false)
    this.core = core
    this.engine = engine
    const tick = (): void => {
      this.core.tick()
      time.at(time.nowMs + limits.tickMs, tick)
    }
    time.at((limits.tickMs * id) / system.size, tick)
  }

  private makePorts(options: CoreOptions): CoreOptions["ports"] {
    const {
      time,
      options: { faults = [] }
    } = this.group
    const later = (delayMs: number, send: () => void): void =>
      time.at(time.nowMs + delayMs, () => {
        send()
        this.turn()
      })
    return faults.reduce((ports, fault) => {
      const { node, attack } = fault
      if (attack === undefined || (node !== this.id && typeof node === "number")) return ports
      const isActive = () => this.fault === fault
      return makeAttackPorts({ ...attack, isActive }, { ...options, ports }, later)
    }, options.ports)
  }

  /** Wraps a keyring so that creating or verifying a signature costs CPU time. */
  private withSignatureCost({ signer, verifier, threshold, ...keyring }: Keyring): Keyring {
    const { signature: us = 0 } = this.group.options.costUs
    const charge = (signatures: number): void => {
      this.pendingCostMs += (signatures * us) / 1000
    }
    return {
      ...keyring,
      threshold: threshold && { ...threshold, scheme: this.withWorkerCost(threshold.scheme) },
      signer: {
        publicKey: signer.publicKey,
        sign: (message) => {
          charge(1)
          return signer.sign(message)
        }
      },
      verifier: {
        verify: (jobs, done) => {
          charge(jobs.length)
          verifier.verify(jobs, done)
        },
        verifySync: (job) => {
          charge(1)
          return verifier.verifySync(job)
        }
      }
    }
  }

  /** Runs threshold operations one at a time on a second thread, as `quorate/bls` does. */
  private withWorkerCost(scheme: ThresholdScheme): ThresholdScheme {
    const { time, options } = this.group
    const { share = 0, verifyShare = 0, combine = 0 } = options.costUs
    let idleAtMs = 0
    const enqueue = (us: number, run: () => void): void => {
      idleAtMs = Math.max(idleAtMs, time.nowMs) + us / 1000
      time.at(idleAtMs, run)
    }
    return {
      sign: (...args) => enqueue(share, () => scheme.sign(...args)),
      verify: (...args) => enqueue(verifyShare, () => scheme.verify(...args)),
      verifySync: (job) => {
        this.pendingCostMs += verifyShare / 1000
        return scheme.verifySync(job)
      },
      combine: (...args) => enqueue(combine, () => scheme.combine(...args))
    }
  }

  receive(from: NodeId, frame: Frame, bytes: number): void {
    this.pendingCostMs += this.computeCostMs(frame, bytes)
    for (const message of frame) {
      if (isClient(from))
        this.core.handleClientMessage(-from, message as ClientMessage, `client ${-from}`)
      else this.core.receive(from, message as PeerMessage)
    }
  }

  private send(to: NodeId, message: Message): void {
    const frame = this.frames.get(to)
    if (frame === undefined) this.frames.set(to, [message])
    else frame.push(message)
  }

  /**
   * Runs one turn, in which the node processes all queued messages as a batch. The resulting frames
   * leave one after another, each once the CPU time for sending it has elapsed.
   */
  private turn(): void {
    const { time, work } = this.group
    if (time.nowMs < this.busyUntilMs) return time.at(this.busyUntilMs, () => this.turn())
    this.core.drain()
    const { turn = 0 } = this.group.options.costUs
    const isIdle = this.pendingCostMs === 0 && this.frames.size === 0
    let atMs = time.nowMs + this.pendingCostMs + (isIdle ? 0 : turn / 1000)
    this.pendingCostMs = 0
    for (const [to, frame] of this.frames) {
      const bytes = getFrameSize(frame)
      this.sentBytes += bytes
      atMs += this.computeCostMs(frame, bytes)
      for (const { kind } of frame)
        work[isClient(to) || kind === "phase" ? "messages" : "timedMessages"]++
      this.group.transmit(this.id, to, frame, bytes, atMs)
    }
    this.frames.clear()
    this.busyMs += atMs - time.nowMs
    this.busyUntilMs = atMs
  }

  /** Returns the CPU time up to `atMs`, which excludes the rest of the current turn. */
  getBusyMs(atMs: number): number {
    return this.busyMs - Math.max(0, this.busyUntilMs - atMs)
  }

  private computeCostMs(messages: Frame, bytes: number): number {
    const { message, frame = 0, byte = 0 } = this.group.options.costUs
    return (frame + messages.length * message + bytes * byte) / 1000
  }
}
