/**
 * One simulated node in one epoch. It runs the production node (src/server/node.ts), and
 * connects its ports to virtual time, the simulated network and a simulated disk.
 *
 * The simulator also uses the ports to observe and interfere. Every message is reported to the
 * checkers, and the adversary may rewrite a Byzantine node's messages (corrupter.ts, coalition.ts).
 *
 * Invariant: only the disk carries a node's state across a crash. Each boot builds a new core, and
 * the timers and callbacks of earlier incarnations never run.
 */
import * as Effect from "effect/Effect"
import { idleTickMs } from "../../../base/limits.ts"
import type { MemoryKind } from "../../../base/memory.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import { runToEnd } from "../../../base/runToEnd.ts"
import type { ChannelPort, LinkEnd } from "../../../link/channel.ts"
import { isGraceful } from "../../../link/linkPool.ts"
import type { EndpointChannel } from "../../../server/endpoint.ts"
import type { Engine } from "../../../server/engine/engine.ts"
import { ConflictingDecisionError } from "../../../server/engine/replication/execution.ts"
import type { Fault, ReportSubject } from "../../../server/engine/types/output.ts"
import type { CallRef } from "../../../server/engine/types/reply.ts"
import type { DecidedEntry } from "../../../server/engine/types/walRecord.ts"
import { makeNode, type NodePorts, type ReplicaNode } from "../../../server/node.ts"
import type { ReplicaPorts } from "../../../server/ports.ts"
import type { Wal } from "../../../server/wal/wal.ts"
import { encodeMessage } from "../../../wire/envelope.ts"
import { encodeLane } from "../../../wire/messages/laneKey.ts"
import {
  isAbandonment,
  type Message,
  type PeerMessage,
  type PhaseMessage
} from "../../../wire/messages/message.ts"
import { makeAttackPorts } from "../../attackPorts.ts"
import { toCallKey } from "../../invariants/callKey.ts"
import type { Violation } from "../../linearizability/propertyViolation.ts"
import { GROUP, getEndpoint } from "../network/endpoints.ts"
import { START_MS } from "../network/world.ts"
import { ProcessKilledError, runUntilKilled } from "../time/processKilled.ts"
import { findHandler, isEffect } from "./runEffect.ts"
import { serveFetches } from "./serveFetches.ts"
import { SimEffects } from "./simEffects.ts"
import { observeNode, recordByzantine, recordCrash } from "./simEvents.ts"
import type { KillPoint, SimReplicaOptions } from "./simReplicaOptions.ts"
import { SimStorage } from "./simStorage.ts"

/** The downtime of a process that the `kills` option has killed. */
const KILLED_DOWN_MS = 60

/** Longer than the shortest time for which a restart parks an Effect. */
const OPERATOR_DELAY_MS = 1_500

/** Acts as the node's operator, because frequent crashes would park an Effect beyond the run. */
const retryParked = ({ core, engine: { status } }: Pick<ReplicaNode, "core" | "engine">): void => {
  const isParked = (call: CallRef) => status.describeCall(call)?.effect?.state === "parked"
  core.operate("retry", status.listOpenCalls().filter(isParked))
}

/** A simulated node. The object persists across restarts of the node's process. */
export class SimReplica {
  readonly node: NodeId
  private readonly options: SimReplicaOptions
  /** `undefined` in a group without durability. */
  private readonly storage: SimStorage | undefined
  /** The members that this node has banned, once for each ban. */
  readonly banned: Array<NodeId> = []
  /** The running node, or `undefined` while the process is down. */
  running: ReplicaNode | undefined
  /** Created for the incarnation's first Effect. */
  private effects: SimEffects | undefined
  private isAlive = false
  private isDisconnected = false
  private skewMs: number
  private failedDownMs = 0
  /** Puts the newest disk back. It is set only while the node runs on a stale copy. */
  private restoreNewestDisk: (() => void) | undefined
  /** The number of engine steps over all incarnations. It is counted only if `kills` is set. */
  steps = 0
  /** The number of messages that were sent before their WAL records were durable. */
  private unsyncedSends = 0
  /** True once this node has reported that its epoch is over. */
  hasEnded = false
  /** True if the node refused to start because it could not open its WAL. */
  lostWal = false
  /** Counts boots and crashes, so that timers and callbacks of an earlier process do nothing. */
  private incarnation = 0
  private bootCount = 0

  constructor(options: SimReplicaOptions) {
    this.options = options
    this.node = options.node
    this.skewMs = options.skewMs
    const { disk } = options
    this.storage = disk && new SimStorage({ ...options, disk })
    if (disk !== undefined) disk.shouldKill = (count) => this.maybeKill("disk", count)
  }

  get alive(): boolean {
    return this.isAlive
  }
  /** True if the node is not running, or has a disk on which it may halt at any time. */
  get isDown(): boolean {
    const isStale = this.restoreNewestDisk !== undefined
    return !this.isAlive || isStale || this.options.disk?.isFailing === true
  }
  /** The number of starts from a log that begins with a checkpoint. */
  get compactedBoots(): number {
    return this.storage?.compactedOpens ?? 0
  }
  get boots(): number {
    return this.bootCount
  }

  /** Starts the process from the contents of its disk. */
  boot(): void {
    if (!this.isAlive) runUntilKilled(() => this.bootUp())
  }

  /** Creates the node of a new epoch, which stays disconnected until {@link start}. */
  create(): void {
    this.bootUp(false)
  }

  /** See `ReplicaEndpoint.start`. */
  start(isNew = false): void {
    const { world } = this.options
    const { endpoint, transfer } = this.running!
    endpoint.start(isNew)
    world.network.attach(this.node, (node) => {
      const port = endpoint.makePort(node === undefined ? node : { node, address: `node ${node}` })
      return this.withChannelChecks(port)
    })
    world.fetches.attach(this.node, serveFetches(transfer, this.options))
  }

  /** Takes the node off the network permanently. Its pending Effects continue. */
  disconnect(): void {
    const { world } = this.options
    this.isDisconnected = true
    world.network.detach(this.node)
    world.fetches.detach(this.node)
    this.running?.endpoint.disconnectAll({ code: "epoch_gone", detail: "the epoch has ended" })
  }

  /** Stops the node because its epoch has ended. */
  end(): void {
    for (const { call, isFinal } of this.running?.engine.state.pendingEffects.listHeld() ?? [])
      this.options.checkers.effects.onHeld(this.node, call, isFinal)
    this.crash()
  }

  private bootUp(starts = true): void {
    const { world, checkers, random, limits, disk, isByzantine } = this.options
    this.isAlive = true
    const incarnation = ++this.incarnation
    this.bootCount++
    world.record("boot", this.node, this.bootCount)
    world.record("clock is ahead", this.node, this.skewMs)
    if (this.bootCount === 1 && isByzantine) recordByzantine(world, this.node)
    const log = this.openWal()
    this.lostWal = log === undefined && this.storage !== undefined
    if (this.lostWal) return this.crash()
    checkers.onStart(this.node)
    const running = this.assemble(incarnation, log)
    const { endpoint, core } = running
    const invalid = runToEnd(endpoint.bootSteps())
    // The process may have been killed while it was truncating a torn write.
    disk?.throwIfKilled()
    if (invalid !== undefined) {
      if (this.options.upgradeToFix?.(invalid.reason) === true) return this.crash()
      const { location, reason } = invalid
      return this.fail("internal", `node ${this.node} failed to start: ${location}: ${reason}`)
    }
    this.running = running
    if (this.isDisconnected) this.disconnect()
    else if (starts) this.start()
    let skippedMs = 0
    const tick = (): void => {
      if (incarnation !== this.incarnation) return
      skippedMs += limits.tickMs
      if (!core.isIdle || skippedMs >= idleTickMs(limits)) skippedMs = 0
      this.storage?.onTick()
      if (skippedMs === 0) core.tick()
      world.time.after(limits.tickMs, tick)
    }
    world.time.after(random.below(limits.tickMs), tick)
    if (running.engine.status.pendingEffects > 0)
      world.time.after(OPERATOR_DELAY_MS, () => this.running === running && retryParked(running))
  }

  /** The kinds of memory that the node holds for clients outside of its engine. */
  get keptByHost(): ReadonlyArray<MemoryKind> {
    const kinds: Array<MemoryKind> = this.running?.core.queues()["verifying"] ? ["messages"] : []
    return this.effects?.hasStreams === true ? [...kinds, "streams"] : kinds
  }

  /** Kills the process as a power failure would, which may lose unsynced writes. */
  crash(): void {
    if (!this.isAlive) return
    const { world, disk, checkers } = this.options
    this.incarnation++
    this.isAlive = false
    this.running = undefined
    this.effects?.kill()
    this.effects = undefined
    world.record("crash", this.node, disk?.unsyncedBytes ?? 0)
    recordCrash(world, this.node)
    disk?.crash()
    if (disk === undefined) checkers.onStateLost(this.node)
    world.network.detach(this.node)
    world.fetches.detach(this.node)
  }

  /** Makes the next write fail, after which the node halts and restarts `downMs` later. */
  failDisk(downMs: number): void {
    this.failedDownMs = downMs
    this.options.disk?.fail()
  }

  stallDisk(stallMs: number): void {
    this.options.disk?.stall(stallMs)
  }

  healDisk(): void {
    this.options.disk?.heal()
  }

  limitDiskLatency(syncMsMax: number): void {
    this.options.disk?.limitLatency(syncMsMax)
  }

  /** Kills the node and erases its disk. */
  loseDisk(): void {
    this.crash()
    this.storage?.wipe()
  }
  /** Makes the next start create a new WAL on the empty disk. */
  initDisk(): void {
    this.storage?.init()
  }

  /**
   * Copies the disk, and returns a function that crashes the node and rolls its disk back to the
   * copy. The rollback is normally undone later by {@link restoreDisk}. If `isPermanent` is true,
   * it is never undone, so the node counts as faulty.
   */
  copyDisk(): (isPermanent: boolean) => void {
    const { disk, checkers } = this.options
    const copy = disk?.copy()
    const sent = checkers.messages.getSent(this.node)?.length ?? 0
    const wasOver = this.hasEnded
    return (isPermanent) => {
      this.crash()
      if (copy === undefined || this.restoreNewestDisk !== undefined) return
      if (isPermanent) checkers.onStateLost(this.node)
      // Skip a rollback that no peer could detect: either the epoch was already over when the copy
      // was taken, or no peer has received any of the messages that the copy lacks.
      else if (wasOver || !checkers.messages.hasArrived(this.node, sent + 1)) return
      this.restoreNewestDisk = this.storage?.rollBack(copy)
    }
  }

  restoreDisk(): void {
    this.crash()
    this.restoreNewestDisk?.()
    this.restoreNewestDisk = undefined
  }

  jumpClock(byMs: number): void {
    this.skewMs += byMs
  }

  private maybeKill(point: KillPoint, count: number): boolean {
    if (this.options.kills?.(this.node, point, count) !== true) return false
    this.crash()
    this.options.world.time.after(KILLED_DOWN_MS, () => this.boot())
    return true
  }

  private openWal(): Wal | undefined {
    const { decorate } = this.options
    const log = this.storage?.open()
    return log && (decorate.log?.(log, this.node) ?? log)
  }

  private assemble(incarnation: number, wal: Wal | undefined): ReplicaNode {
    const { system, limits, decorate, checkers, proofs, random } = this.options
    const { spec: plain, world, disk, epoch = 1, policy, attack } = this.options
    const spec = decorate.spec?.(plain, this.node, checkers.isCorrect(this.node)) ?? plain
    const later = (delayMs: number, then: () => void): void =>
      this.later(incarnation, delayMs, then)
    const verifyLater = (then: () => void): void => {
      const delayMs = random.below(3)
      if (delayMs === 0) then()
      else later(delayMs, then)
    }
    const keyring = proofs?.makeMemberKeyring(this.node, system, verifyLater, epoch)
    const running: ReplicaNode = makeNode({
      self: this.node,
      system: decorate.system?.(system, this.node) ?? system,
      ...observeNode(world, this.node, checkers.wrap(spec, this.node), system),
      limits,
      wal,
      isEffect,
      epoch,
      penalties: { ...policy, countsFault: (peer, fault) => this.checkFault(peer, fault) },
      keyring,
      group: { ...GROUP, durable: disk !== undefined, keys: new Map() },
      ports: this.makePorts(incarnation, () => running.engine),
      decorateEngine: (engine) => this.decorateEngine(engine),
      decorateCore: (core) => {
        const checked = { ...core, ports: this.withSendChecks(core.ports) }
        const ports = attack === undefined ? checked.ports : makeAttackPorts(attack, checked, later)
        return { ...core, ports: decorate.ports?.(ports, this.node) ?? ports }
      }
    })
    return running
  }

  /** Wraps the engine to inject bugs, observe records before they are durable, or kill the node. */
  private decorateEngine(engine: Engine): Engine {
    const { decorate, kills, disk, checkers } = this.options
    const inner = decorate.engine?.(engine, this.node) ?? engine
    const mayStop = checkers.options.epoch !== undefined && engine.state.machines.size > 0
    if (kills === undefined && disk !== undefined && !mayStop) return inner
    const decided: Array<DecidedEntry> = []
    const step: Engine["step"] = (input) => {
      const outputs = inner.step(input)
      for (const output of disk === undefined ? outputs : [])
        if (output.kind === "store") checkers.onDiscarded(this.node, output.record)
      for (const output of mayStop ? outputs : [])
        if (output.kind === "store")
          decided.push(...output.record.entries.filter((it) => it.kind === "decided"))
      if (decided.length > 0 && inner.status.isStopped)
        checkers.onStopped(this.node, decided.splice(0))
      if (this.maybeKill("step", ++this.steps)) throw new ProcessKilledError()
      return outputs
    }
    return Object.assign(Object.create(inner) as Engine, { step })
  }

  /** Runs `then` after a delay, unless this incarnation has ended by then. */
  private later(incarnation: number, delayMs: number, then: () => void): void {
    this.options.world.time.after(delayMs, () => {
      if (incarnation === this.incarnation) runUntilKilled(then)
    })
  }

  private makePorts(incarnation: number, getEngine: () => Engine): NodePorts {
    const { world, checkers, random, environment, expectedThrows, observer } = this.options
    const correct = (): boolean => checkers.isCorrect(this.node)
    // As in production, a jump of the machine's clock takes effect only at the next start.
    const startMs = START_MS + this.skewMs
    const nowMs = (): number => startMs + world.time.nowMs
    const later = (delayMs: number, then: () => void): void =>
      this.later(incarnation, delayMs, then)
    return {
      clock: { nowMs },
      randomBytes: (length) => random.bytes(length),
      run: (token, effect, about) => {
        const { node } = this
        if (incarnation !== this.incarnation) return
        const { name, call, isPhase } = findHandler(getEngine().state, token)
        // A node runs its recovered Effects before it can find out that its disk is stale.
        const isStale = this.restoreNewestDisk !== undefined
        if (isPhase && correct() && !isStale) checkers.effects.onRun(node, call!)
        const { memory } = getEngine().state
        const host = { node, random, nowMs, later, fail: checkers.fail, memory }
        this.effects ??= new SimEffects({ ...environment, ...host })
        const stuck = isPhase ? environment.stuck?.getDelay(this.options.epoch!, call!) : undefined
        const delay = stuck ?? environment.getDelay?.(name)
        const run =
          delay === undefined ? effect : Effect.andThen(delay, effect as Effect.Effect<unknown>)
        this.effects.start(`the handler ${name}`, token, run, about, (result) => {
          if (isPhase && correct()) checkers.effects.onResult(node, call!, result)
          observer?.onResult(
            node,
            result,
            call && { call: { ...call, session: encodeLane(call.session) } }
          )
          later(random.below(5), () => this.running?.core.handleEffectResult(token, result))
        })
      },
      interrupt: (token) => this.effects?.interrupt(token),
      requestRange: (ask) =>
        world.fetches.exchange(
          this.node,
          ask.peer,
          random,
          (serve) => serve(this.node, ask),
          (result) =>
            later(0, () =>
              this.running?.transfer.handleResult(ask.id, result ?? { kind: "unreachable" })
            )
        ),
      report: (type, detail, about) => {
        world.record(`${type} ${detail}`, this.node, 0)
        if (type === "stuck") checkers.stuck.set(this.node, detail)
        if (type === "effect_failed") checkers.effects.lastErrors.set(this.node, detail)
        if (type === "effect_failed") this.options.upgradeToFix?.(detail)
        if (type === "other_value")
          checkers.onConflict(this.node, about!.lane!, about!.index!, detail)
        if (type === "handler_threw" && expectedThrows?.test(detail) !== true && correct()) {
          this.fail("handler error", `node ${this.node}: ${detail}`, about)
        }
      },
      halt: (reason, _hint, _dataLoss, thrown) => {
        world.record("halted", this.node, 0)
        if (this.options.upgradeToFix?.(reason) === true) return
        if (this.options.disk?.hasFailedWrite === true) return later(0, () => this.restartHalted())
        const conflict = thrown instanceof ConflictingDecisionError ? thrown : undefined
        if (correct() && this.restoreNewestDisk === undefined)
          this.fail(
            conflict ? "agreement" : "halt",
            `node ${this.node} halted: ${reason}`,
            conflict
          )
      },
      wake: () =>
        later(random.below(2), () => {
          this.running?.endpoint.drain()
          observer?.onLeader(this.node, this.options.epoch ?? 1, this.running?.engine.status.leader)
          this.reportWatermark()
        }),
      // A real timer may fire late, but not early.
      wakeAt: (atMs) => {
        const delayMs = Math.max(0, Math.ceil(atMs) - nowMs())
        later(delayMs + random.below(5), () => this.running?.core.handleTimer())
      }
    }
  }

  /**
   * Tells the checkers from which client sessions a node without a WAL abstains: those opened up to
   * its expiry watermark. The watermark can rise after startup, so it is reported repeatedly.
   */
  private reportWatermark(): void {
    const core = this.running?.core
    if (this.storage !== undefined || core?.hasStarted !== true) return
    this.options.checkers.onStartWithoutWal(this.node, core.expiryWatermarkMs)
  }

  private restartHalted(): void {
    this.crash()
    this.options.world.time.after(this.failedDownMs, () => this.boot())
  }

  /** Reports outgoing messages to the checkers, after the corrupter, if any, has rewritten them. */
  private withSendChecks(ports: ReplicaPorts): ReplicaPorts {
    const { checkers, corrupter, world, coalition, observer } = this.options
    return {
      ...ports,
      sendToPeer: (peer, message) => {
        if (isOwnVote(message)) {
          observer?.onSent(this.node, message, this.options.system)
          coalition?.onSent(this.node, peer, message)
        }
        if (corrupter === undefined) {
          const isUnwritten = checkers.onSent(this.node, message)
          ports.sendToPeer(peer, message)
          return this.afterSend(isUnwritten)
        }
        for (const changed of corrupter.mutatePeerMessage(message, this.options.epoch)) {
          const signed = this.signForged(changed)
          checkers.onSent(this.node, signed)
          world.network.send(
            this.node,
            peer,
            corrupter.mutateBytes(encodeMessage(signed)),
            signed.kind
          )
        }
      },
      sendToClient: (route, reply) => {
        const sent = corrupter === undefined ? reply : corrupter.mutateReply(reply)
        if (sent === undefined) return
        const isUnwritten = checkers.onReplied(this.node, sent)
        ports.sendToClient(route, sent)
        this.afterSend(isUnwritten)
      },
      disconnect: (member, detail) => {
        this.banned.push(member)
        ports.disconnect?.(member, detail)
      }
    }
  }

  /** @throws ProcessKilledError if the send was not yet durable and is the chosen crash point */
  private afterSend(isUnwritten: boolean): void {
    if (isUnwritten && this.maybeKill("message", ++this.unsyncedSends))
      throw new ProcessKilledError()
  }

  private signForged(message: PeerMessage): PeerMessage {
    const { proofs, random, epoch } = this.options
    if (proofs === undefined || !isOwnVote(message)) return message
    return proofs.signForged(this.node, message, random, epoch)
  }

  /** Wraps a port so that the checkers and the adversary observe all incoming messages. */
  private withChannelChecks(port: ChannelPort<EndpointChannel>): ChannelPort<EndpointChannel> {
    const { checkers, corrupter, proofs, coalition, isByzantine } = this.options
    const forges = corrupter !== undefined || (isByzantine && coalition !== undefined)
    return {
      hello: (peerHello) => {
        const hello = port.hello(peerHello)
        return corrupter === undefined ? hello : corrupter.mutateHello(hello)
      },
      // The adversary sends extra messages, so a peer may report having received more than this
      // node's core has sent. The core would conclude that its own WAL is stale and shut down,
      // which would end the attack. Hide the peer's number from the core to prevent that.
      check: (peerHello, channel) =>
        port.check(forges ? { ...peerHello, receivedSequence: 0 } : peerHello, channel),
      onOpen: (channel, peerHello) => {
        if (peerHello.node !== 0) checkers.order.onLinkUp(this.node, peerHello.node)
        // This connection may be the last that the node was waiting for in order to start. The node
        // then begins to process inputs, and the `kills` option may kill it during this call.
        runUntilKilled(() => port.onOpen(channel, peerHello))
        this.reportWatermark()
      },
      receive: (channel, arrived) => {
        const { node } = channel.peerHello!
        const message =
          coalition && arrived.kind === "phase" && !isAbandonment(arrived)
            ? coalition.onArrival(node, this.node, arrived)
            : arrived
        if (message === undefined) return
        if (corrupter !== undefined && isOwnVote(message)) {
          corrupter.observe(message)
          proofs?.observe(this.node, node, message)
        }
        if (message.kind === "request") checkers.requests.add(message)
        if (node !== 0) checkers.onReceived(this.node, node, message as PeerMessage)
        port.receive(channel, message)
      },
      onFragment: (channel, bytes) => port.onFragment?.(channel, bytes),
      onClose: (channel, end) => {
        this.checkEnd(channel, end)
        port.onClose(channel, end)
      }
    }
  }

  /** Checks that a correct node never blames a correct member. Returns whether the fault counts. */
  private checkFault(peer: NodeId, fault: Fault): boolean {
    const { checkers, punishesDuplicates } = this.options
    if (checkers.isCorrect(this.node) && checkers.isCorrect(peer))
      this.fail(
        "penalty",
        `node ${this.node} penalized correct node ${peer} for the fault ${fault}`,
        { peer }
      )
    return fault !== "duplicate" || punishesDuplicates === true
  }

  /** Checks that a correct node never rejects or disconnects a correct member. */
  private checkEnd({ peerHello }: EndpointChannel, { scope, by, goodbye, text }: LinkEnd): void {
    const { world, checkers } = this.options
    if (scope === "link" || by === "peer" || goodbye === undefined || peerHello === undefined)
      return
    if (isGraceful(goodbye) || goodbye.code === "link_overrun") return
    const peer = getEndpoint(peerHello)
    world.record(`refused: ${goodbye.code}`, this.node, peer)
    if (!checkers.isCorrect(this.node) || !checkers.isCorrect(peer)) return
    if (this.restoreNewestDisk !== undefined) return
    this.fail("penalty", `node ${this.node} disconnected correct node ${peer}: ${text}`, { peer })
  }

  private fail(property: Violation["property"], detail: string, about: ReportSubject = {}): void {
    const { peer, lane, index } = about
    const nodes = peer === undefined ? [this.node] : [this.node, peer]
    const instance = lane === undefined ? undefined : toCallKey(lane, index!)
    this.options.checkers.fail({ property, nodes, instance, detail })
  }
}

/** Sequence number 0 marks a message that its sender only relays. */
const isOwnVote = (message: Message): message is PhaseMessage =>
  message.kind === "phase" && message.sequence > 0 && !isAbandonment(message)
