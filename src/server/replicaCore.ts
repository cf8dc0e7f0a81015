/**
 * The replica core, which runs the protocol engine and persists its state before anything that
 * depends on that state leaves the node. node.ts shows how it fits among the node's other parts.
 *
 * The engine (src/server/engine/engine.ts) is a state machine that maps each input to a list of
 * outputs. {@link ReplicaCore} queues the inputs in an inbox and processes them each turn. It
 * appends the engine's records to the WAL, and holds the other outputs at the durability barrier
 * until the records that they depend on are synced.
 *
 * Invariants:
 * - No output is released until the records that it depends on are durable (P11), so a node cannot
 *   equivocate after a restart. A protocol can opt out for safe cases with `sendBeforeSync`.
 * - Messages to each peer are released in order, and only on the link for which they were produced.
 * - A node that has stopped or halted releases no further output from the barrier.
 *
 * See docs/decisions/0004-log-before-send.md for the rationale.
 */
import { assert } from "../base/assert.ts"
import { NO_BYTES } from "../base/bytes.ts"
import { mark } from "../base/coverageMark.ts"
import { isDataLoss } from "../base/errorMessage.ts"
import { Fifo } from "../base/fifo.ts"
import type { Limits } from "../base/limits.ts"
import type { NodeId } from "../base/NodeId.ts"
import { runToEnd } from "../base/runToEnd.ts"
import { splitAtValues } from "../state/stateCodec.ts"
import {
  type ClientMessage,
  getPayloadBytes,
  type MethodId,
  type PeerMessage
} from "../wire/messages/message.ts"
import type { Accounts, Sender } from "./accounts.ts"
import type { OperatorAction } from "./engine/calls/operatorCommands.ts"
import type { Engine } from "./engine/engine.ts"
import { hasSender, type IncomingInput, type Input, type Route } from "./engine/types/input.ts"
import type { Output, ThresholdVote } from "./engine/types/output.ts"
import type { EffectOutcome } from "./engine/types/protocol.ts"
import type { CallRef } from "./engine/types/reply.ts"
import { Snapshot } from "./engine/types/snapshot.ts"
import type { WalRecord } from "./engine/types/walRecord.ts"
import type { ReplicaObservers } from "./observers.ts"
import type { ReplicaPorts } from "./ports.ts"
import { SequenceCheck } from "./sequenceCheck.ts"
import type { BatchSigner, OutgoingMessage } from "./signing/batchSigner.ts"
import { type BatchVerifier, toIncomingInput } from "./signing/batchVerifier.ts"
import type { ThresholdSigner } from "./signing/thresholdSigner.ts"
import type { StateTransfer } from "./transfer/stateTransfer.ts"
import {
  encodeStateFile,
  formatStateFile,
  type InitialState,
  readStateFile
} from "./wal/inheritedState.ts"
import { RecentBodies } from "./wal/recentBodies.ts"
import { decodeRecord, encodeParts, encodeRecord, findEntries } from "./wal/recordCodec.ts"
import { describeBadRecord, describeLostState, describeReadError } from "./wal/scan.ts"
import type { StorageProblem, Wal } from "./wal/wal.ts"

export interface ReplicaCoreParts {
  readonly engine: Engine
  /** Absent in a group without durability. */
  readonly wal: Wal | undefined
  readonly ports: ReplicaPorts
  readonly limits: Limits
  /** The IDs of the phases, and of the protocols with state machines, that set `sendBeforeSync`. */
  readonly sentBeforeSync: ReadonlySet<MethodId>
  readonly transfer: StateTransfer
  readonly accounts: Accounts
  /** Absent if no method is signed. */
  readonly signer: BatchSigner | undefined
  /** Absent if the node has no keyring. */
  readonly verifier: BatchVerifier | undefined
  /** Absent if the node has no threshold keys. */
  readonly thresholdSigner: ThresholdSigner | undefined
  readonly observers: ReplicaObservers | undefined
}

/**
 * The time budget per tick for retrying reads that are waiting for a newer state. Reads that do not
 * fit in the budget are retried later, in round-robin order by client.
 */
export const READ_RETRY_BUDGET_MS = 3
/**
 * A turn checks its deadline only once per this many bytes of input, because reading the clock
 * costs more than processing a small input.
 */
const BYTES_PER_CLOCK_READ = 65_536
/** The fixed cost of processing an input, expressed as an equivalent message size. */
const INPUT_BYTES = 1_024

/**
 * How long a node keeps ticking at the full rate after a call or a new link. Both start work, such
 * as retries and timeouts, that advances only on ticks.
 */
const IDLE_AFTER_MS = 2_000

const REPLAY_HINT = "keep the data directory, and start a program that can execute its log"

/** An output that is held at the durability barrier until `requiredRecord` is durable. */
interface HeldOutput {
  readonly requiredRecord: number
  /** The number of the link for which the engine produced the message, or 0 for other outputs. */
  readonly link: number
  readonly output: Output
}

export class ReplicaCore {
  private readonly engine: Engine
  private readonly wal: Wal | undefined
  private readonly ports: ReplicaPorts
  private readonly limits: Limits
  private readonly sentBeforeSync: ReadonlySet<MethodId>
  private readonly transfer: StateTransfer
  private readonly accounts: Accounts
  private readonly signer: BatchSigner | undefined
  private readonly verifier: BatchVerifier | undefined
  private readonly thresholdSigner: ThresholdSigner | undefined
  private readonly observers: ReplicaObservers | undefined

  private readonly recentBodies = new RecentBodies()
  /** The number of the last record that must be durable before a reply or decision takes effect. */
  private lastMustSync = 0
  /** The number of the last record with the result of an Effect. */
  private lastEffectEnd = 0
  /** The progress of {@link inheritGaps}, as epoch numbers. */
  private readonly gapEpochs = { requested: new Set<number>(), durable: new Set<number>() }
  /** The number of the last record that replaced a sent message with one of a higher round. */
  private lastReplacing = 0
  private readonly inbox = new Fifo<Input>()
  private readonly held = new Fifo<HeldOutput>()
  /** The number of messages for each peer that are waiting at the durability barrier. */
  private readonly heldByPeer = new Map<NodeId, number>()
  /**
   * The engine's requests to be told when decisions are durable. Each `token` is passed back to the
   * engine, which may then apply the decisions, once the WAL is durable up to record `needs`.
   */
  private readonly barriers = new Fifo<{ readonly needs: number; readonly token: number }>()
  /** Each peer's open link. Every new link gets a higher number. */
  private readonly links = new Map<NodeId, { number: number; sequences: SequenceCheck }>()
  /**
   * The number of each peer's newest link that the engine knows of. It differs from `links` while
   * the new link's `peerUp` input is waiting in the inbox.
   */
  private readonly engineLinks = new Map<NodeId, number>()
  private linkCount = 0
  /** The numbers of the links whose `peerUp` input is still in the inbox. */
  private readonly linksUp = new Fifo<number>()
  private ticked = false
  /** The bytes of large messages that have arrived from each peer since the last turn. */
  private arrived: Record<NodeId, number> | undefined
  /** The number of the newest WAL record as of the previous tick. The next tick syncs up to it. */
  private appendedAtTick = 0
  private lastActiveMs = 0
  /** What remains of this tick's budget for read retries. An overrun carries over as a deficit. */
  private readBudgetMs = 0
  private isWakeScheduled = false
  private isReplayed = false
  /** Whether the node has started participating. Until then, inputs accumulate in the inbox. */
  hasStarted = false
  /** Whether the node is shutting down or has halted. */
  stopped = false
  /** Why the engine has halted. It disables checkpoints, as the state may be half updated. */
  private haltReason: string | undefined
  private logFull = false
  /** The time at which the host will call `handleTimer`. */
  private wakeAtMs = Number.POSITIVE_INFINITY
  /**
   * The durable expiry watermark, which is reported to clients. The node refuses client sessions
   * that were opened at or before this time, because it may have forgotten their calls.
   */
  expiryWatermarkMs = 0

  constructor(parts: ReplicaCoreParts) {
    this.engine = parts.engine
    this.wal = parts.wal
    this.ports = parts.ports
    this.limits = parts.limits
    this.sentBeforeSync = parts.sentBeforeSync
    this.transfer = parts.transfer
    this.accounts = parts.accounts
    this.signer = parts.signer
    this.verifier = parts.verifier
    this.thresholdSigner = parts.thresholdSigner
    this.observers = parts.observers
  }

  /**
   * Replays the WAL, and calls {@link begin} unless `begins` is false. Call this first, and once.
   */
  boot(begins = true): StorageProblem | undefined {
    return runToEnd(this.bootSteps(begins))
  }
  /** The incremental form of {@link boot}. See {@link Wal.replaySteps}. */
  *bootSteps(begins = true): Generator<number, StorageProblem | undefined> {
    const { wal } = this
    if (wal !== undefined) {
      const replay = (record: WalRecord): void => this.step({ kind: "replay", record })
      if (this.engine.logsExecutions) yield* replayExecutions(wal, replay)
      const problem = yield* replayWal(wal, replay)
      if (problem !== undefined) return problem
      // The engine has ignored the rest of its log, which its peers would mistake for data loss.
      if (this.haltReason !== undefined)
        return { location: "write-ahead log", reason: this.haltReason, hint: REPLAY_HINT }
      wal.listen({
        onDurable: () => this.wake(),
        onFailure: (failure) => this.halt(`failed to write to the write-ahead log: ${failure}`)
      })
    }
    this.isReplayed = true
    if (begins) this.begin()
    return undefined
  }

  /** Stores and installs the states from which a new epoch starts. Call it before `begin`. */
  inherit(states: ReadonlyArray<InitialState>): void {
    const all = states.map(({ info, blob }) => {
      // A snapshot would copy its pieces to join them.
      const pieces = blob instanceof Snapshot ? [...blob.encode()] : [blob.bytes]
      const chunks = encodeStateFile(blob.manifest, pieces)
      return { info, pieces, name: formatStateFile(info.protocol), chunks }
    })
    // Start the write first, so that the disk works while the engine decodes.
    this.wal?.writeStateFiles(all)
    const atMs = this.ports.clock.nowMs()
    for (const { info, pieces } of all)
      this.pushEarly({ kind: "inherit", atMs, protocol: info.protocol, snapshot: info, pieces })
  }

  /** Whether the node is running, and everything that it has logged is on disk. */
  get isDurable(): boolean {
    return !this.stopped && this.haltReason === undefined && this.durable >= this.lastMustSync
  }

  /**
   * Starts participating in the protocol.
   *
   * @param clusterTimeMs the current cluster time, which is derived from the members' clocks
   * @param startMs the cluster time at which this process started
   */
  begin(clusterTimeMs = this.ports.clock.nowMs(), startMs = clusterTimeMs): void {
    assert(!this.hasStarted, "a node must begin only once")
    const atMs = this.ports.clock.nowMs()
    const expiryWatermarkMs = this.watermarkAt(startMs)
    this.hasStarted = true
    this.step({ kind: "started", atMs, expiryWatermarkMs, clusterTimeMs })
    this.release()
  }

  /**
   * Returns the initial expiry watermark. A node without a WAL does not know what it sent before a
   * restart, so it must reject every session that could have been opened by then.
   */
  private watermarkAt(startMs: number): number {
    return this.wal === undefined ? startMs + this.limits.sessionAheadMsMax : 0
  }

  /** @param startMs a correction to the value that was passed to {@link begin} */
  peerUp(
    peer: NodeId,
    storeId: string,
    clusterTimeMs = this.ports.clock.nowMs(),
    startMs?: number,
    addedPhases: ReadonlyArray<string> = []
  ): void {
    if (this.stopped) return
    this.accounts.dropMember(peer)
    this.verifier?.dropSender(peer)
    this.links.set(peer, { number: ++this.linkCount, sequences: new SequenceCheck() })
    this.linksUp.push(this.linkCount)
    const corrected = startMs !== undefined && { expiryWatermarkMs: this.watermarkAt(startMs) }
    const atMs = this.ports.clock.nowMs()
    this.push({ kind: "peerUp", atMs, peer, storeId, clusterTimeMs, addedPhases, ...corrected })
    this.accounts.chargeLink(peer)
  }

  peerDown(peer: NodeId): void {
    this.links.delete(peer)
    this.accounts.dropMember(peer)
    this.verifier?.dropSender(peer)
    this.push({ kind: "peerDown", atMs: this.ports.clock.nowMs(), peer })
  }

  /** Accepts every message except excess duplicates. Flow control bounds the peer's backlog. */
  receive(from: NodeId, message: PeerMessage): void {
    const isDuplicate = this.links.get(from)?.sequences.isDuplicate(message) === true
    const atMs = this.ports.clock.nowMs()
    const queuedBytes = message.kind === "progress" ? (this.ports.getQueuedBytes?.(from) ?? 0) : 0
    const input = { kind: "message", atMs, from, message, queuedBytes } as const
    if (isDuplicate && !this.accounts.recordFault(from, "duplicate"))
      this.accounts.chargeRejected(from, input, 0)
    else this.accounts.fromMember(from, input)
  }

  /** Counts a fragment of a peer's message. It needs no turn, because only timers read it. */
  countArrived(from: NodeId, bytes: number): void {
    this.arrived ??= {}
    this.arrived[from] = (this.arrived[from] ?? 0) + bytes
  }

  handleClientMessage(route: Route, message: ClientMessage, client = ""): void {
    // Count held outputs too, so that a stalled disk cannot make the barrier grow without bound.
    const waiting = Math.max(this.inbox.length, this.held.length)
    if (waiting >= this.limits.inboxMax) return this.rejectOverloaded(route, message)
    const input = toIncomingInput(this.ports.clock.nowMs(), route, message, client)
    if (!this.accounts.fromClient(client, input)) this.rejectOverloaded(route, message, client)
  }

  /** Queues an input, after verifying any signatures. */
  admit(sender: Sender, input: IncomingInput): void {
    if (this.verifier === undefined || this.stopped) return this.push(input)
    this.wake()
    const from = input.kind === "message" ? input.from : -input.route
    const client = typeof sender === "string" ? sender : undefined
    const isQueued = this.verifier.enqueue(from, input, client)
    this.accounts.charge(sender, this.verifier.takeWork(), input)
    if (!isQueued && input.kind === "request")
      this.rejectOverloaded(input.route, input.request, client)
  }

  /** Passes a queued input to the engine, unless it is a request that the node cannot afford. */
  private process(input: Input): void {
    if (input.kind === "peerUp") {
      // This link may already have closed, so its number cannot be looked up in `links`.
      const link = this.linksUp.shift()
      assert(link !== undefined, "every queued peerUp input must have a link number")
      this.engineLinks.set(input.peer, link)
    }
    if (input.kind === "request" && this.accounts.isOverrun(input.client ?? "")) {
      this.accounts.chargeRejected(input.client ?? "", input, 0)
      this.rejectOverloaded(input.route, input.request)
    } else this.step(input)
  }

  /** Handles the outcome of an Effect that {@link ReplicaPorts.run} started. */
  handleEffectResult(token: number, result: EffectOutcome): void {
    this.pushEarly({ kind: "effectResult", atMs: this.ports.clock.nowMs(), token, result })
  }

  /** Like {@link push}, for an input that sends nothing and so need not wait for {@link begin}. */
  private pushEarly(input: Input): void {
    if (this.hasStarted || this.stopped) return this.push(input)
    this.step(input)
    this.wake()
  }

  /** Whether a phase handler's Effect has yet to succeed, or its result is not durable yet. */
  get hasPendingEffects(): boolean {
    return this.engine.status.pendingEffects > 0 || this.lastEffectEnd > (this.wal?.durable ?? 0)
  }

  /** Carries out an operator's command at once, so that the caller can await its WAL record. */
  operate(action: OperatorAction, calls: ReadonlyArray<CallRef>): void {
    if (this.stopped) return
    this.step({ kind: "operator", atMs: this.ports.clock.nowMs(), action, calls })
    this.wake()
  }

  /** Takes over gaps of an earlier epoch. Call it until it returns true: they are then durable. */
  inheritGaps(epoch: number, count: number): boolean {
    if (!this.gapEpochs.requested.has(epoch)) {
      this.gapEpochs.requested.add(epoch)
      this.pushEarly({ kind: "inheritGaps", atMs: this.ports.clock.nowMs(), epoch, count })
    }
    return this.gapEpochs.durable.delete(epoch) && this.gapEpochs.requested.delete(epoch)
  }

  /** Whether all calls have finished and every member has received all of this node's messages. */
  get isDrained(): boolean {
    const { instances, running, effects, sent } = this.engine.status.size()
    return instances + running + effects + sent + this.inbox.length === 0
  }

  /** Whether the inbox is empty and few outputs are held, so that senders may be granted credit. */
  get isCaughtUp(): boolean {
    return this.inbox.length === 0 && this.held.length < this.limits.drainInputsMax
  }

  /** Whether the sender is in debt, or has so many waiting messages that it must get no credit. */
  isBacklogged(sender: Sender): boolean {
    if (this.accounts.isHolding(sender) || this.accounts.isInDebt(sender)) return true
    return typeof sender === "number" && this.verifier?.isBacklogged(sender) === true
  }

  /**
   * Whether the host may tick less often. Phase and progress messages do not count as activity,
   * because an idle leader's heartbeats would otherwise keep every node busy.
   */
  get isIdle(): boolean {
    if (this.accounts.held > 0) return false
    return this.ports.clock.nowMs() >= this.lastActiveMs + IDLE_AFTER_MS && this.engine.isIdle
  }

  /** Call this every `tickMs`, or every `idleTickMs` while the node {@link isIdle}. */
  tick(): void {
    this.ticked = true
    if (!this.stopped) this.transfer.tick()
    this.accounts.tick(this.engine.status.executed)
    this.wake()
  }

  /** Call this at the time that was passed to {@link ReplicaPorts.wakeAt}. */
  handleTimer(): void {
    this.wakeAtMs = Number.POSITIVE_INFINITY
    this.wake()
  }

  /**
   * Runs one turn, which lasts about `turnMs` at most. A turn processes up to `drainInputsMax`
   * inputs, or the whole excess over `inboxMax` if that is larger, because peer messages are never
   * rejected and can overfill the inbox.
   *
   * @returns true if work remains, in which case another turn has been scheduled
   */
  drain(): boolean {
    this.isWakeScheduled = false
    if (this.stopped) return false
    if (!this.hasStarted) {
      if (this.isReplayed) this.drainEarly()
      return false
    }
    this.verifier?.flush()
    this.checkWalSpace()
    const { inboxMax, drainInputsMax, turnMs } = this.limits
    const untilMs = this.ports.clock.nowMs() + turnMs
    // Every turn makes progress, however short it is.
    if (this.isBarrierDue) this.passBarrier(this.ports.clock.nowMs())
    this.passBarriers(untilMs)
    let bytesSinceClockRead = 0
    for (let left = Math.max(drainInputsMax, this.inbox.length - inboxMax); left > 0; left--) {
      if (bytesSinceClockRead >= BYTES_PER_CLOCK_READ) {
        if (this.ports.clock.nowMs() >= untilMs) break
        bytesSinceClockRead = 0
      }
      const input = this.inbox.shift()
      if (input === undefined) break
      bytesSinceClockRead += INPUT_BYTES + ("message" in input ? getPayloadBytes(input.message) : 0)
      this.process(input)
      this.passBarriers(untilMs)
    }
    const atMs = this.ports.clock.nowMs()
    const { ticked: isTick, arrived } = this
    this.arrived = undefined
    if (arrived !== undefined) this.step({ kind: "arrived", atMs, bytes: arrived })
    this.step({ kind: isTick ? "tick" : "turnEnd", atMs })
    if (isTick)
      this.readBudgetMs = Math.min(this.readBudgetMs + READ_RETRY_BUDGET_MS, READ_RETRY_BUDGET_MS)
    this.ticked = false
    if (this.wal?.checkpointDue && this.haltReason === undefined) this.checkpoint(this.wal)
    if (isTick && this.wal !== undefined) this.syncDeferred(this.wal)
    this.wal?.flush()
    this.release()
    this.retryReads()
    this.scheduleWake()
    const hasWork = this.inbox.length > 0 || this.isBarrierDue
    if (hasWork) this.wake()
    return hasWork
  }

  /** Gives a deferred record a whole tick to share the sync of an urgent record. */
  private syncDeferred(wal: Wal): void {
    wal.requestSync(this.appendedAtTick)
    this.appendedAtTick = wal.appended
  }

  /** Runs the Effects that a restart interrupted, because a quorum may never connect again. */
  private drainEarly(): void {
    if (this.engine.status.pendingEffects > 0)
      this.step({ kind: "resumeEffects", atMs: this.ports.clock.nowMs() })
    this.wal?.flush()
    this.release()
  }

  private get isBarrierDue(): boolean {
    const next = this.barriers.peek()
    return next !== undefined && next.needs <= this.durable
  }

  /** The number of the last durable record. Without a WAL, no output requires a record. */
  private get durable(): number {
    return this.wal?.durable ?? 0
  }

  /**
   * Tells the engine which decisions a power failure can no longer undo. One slow sync can cover
   * more decisions than a turn has time to execute, so the rest wait for the next turn.
   */
  private passBarriers(untilMs: number): void {
    while (this.isBarrierDue) {
      const atMs = this.ports.clock.nowMs()
      if (atMs >= untilMs) return
      this.passBarrier(atMs)
    }
  }
  private passBarrier(atMs: number): void {
    const barrier = this.barriers.shift()
    assert(
      barrier !== undefined && barrier.needs <= this.durable,
      "a decision must be durable before it is applied"
    )
    this.step({ kind: "durable", atMs, token: barrier.token })
  }

  /** Retries waiting reads after all other work in the turn, within `READ_RETRY_BUDGET_MS`. */
  private retryReads(): void {
    if (!this.engine.readsDue) return
    const { clock } = this.ports
    for (let atMs = clock.nowMs(); this.readBudgetMs > 0 && this.engine.readsDue;) {
      this.step({ kind: "retryReads", atMs })
      const endMs = clock.nowMs()
      this.readBudgetMs -= endMs - atMs
      atMs = endMs
    }
    this.release()
  }

  /** Stops all output. The WAL still writes the records that are already queued. */
  stop(): void {
    this.stopped = true
    this.wal?.requestSync()
    this.wal?.flush()
  }

  /** Returns the queue lengths, keyed by the `queue` label of `quorate_node_queue_entries`. */
  queues(): { readonly [queue: string]: number } {
    const { inbox, held, verifier } = this
    return {
      inbox: inbox.length,
      durability_barrier: held.length,
      verifying: (verifier?.waiting ?? 0) + this.accounts.held
    }
  }

  /** Queues an input for the next turn. */
  push(input: Input): void {
    if (this.stopped) return
    const kind = input.kind === "message" ? input.message.kind : input.kind
    if (kind !== "phase" && kind !== "progress" && "atMs" in input) this.lastActiveMs = input.atMs
    this.inbox.push(input)
    this.wake()
  }

  /** Only ever moves the wakeup earlier. If a timer was postponed, the early wakeup is harmless. */
  private scheduleWake(): void {
    const { dueMs } = this.engine
    if (dueMs === undefined || dueMs >= this.wakeAtMs || this.stopped) return
    this.wakeAtMs = dueMs
    this.ports.wakeAt(dueMs)
  }

  /** Asks the host for a turn, unless one is already scheduled. */
  wake(): void {
    if (this.isWakeScheduled) return
    this.isWakeScheduled = true
    this.ports.wake()
  }

  private step(input: Input): void {
    this.observers?.beforeStep(input)
    const outputs = this.engine.step(input)
    this.observers?.afterStep(outputs, this.engine.status.counters)
    this.handleOutputs(outputs)
    const verifying = this.verifier?.takeWork() ?? 0
    if (hasSender(input)) this.accounts.chargeStep(input, outputs, verifying)
  }

  /** Appends the engine's record to the WAL, and holds its other outputs at the barrier. */
  private handleOutputs(outputs: ReadonlyArray<Output>): void {
    for (const output of outputs) {
      if (output.kind === "halt") this.haltReason = output.reason
      if (output.kind === "store") {
        this.persist(output.record)
        if (output.replacesSent) this.lastReplacing = this.wal?.appended ?? 0
      } else if (output.kind === "barrier") {
        assert(this.wal !== undefined, "an engine without a WAL must not wait for durability")
        this.barriers.push({ needs: this.lastMustSync, token: output.token })
      } else if (output.kind !== "work" && !this.isUnaffordable(output)) {
        const link = output.kind === "send" ? (this.engineLinks.get(output.to) ?? 0) : 0
        const requiredRecord = this.getRequiredRecord(output)
        if (output.kind === "reply") this.accounts.chargeReply(output.route, output.reply)
        this.wal?.requestSync(requiredRecord)
        this.hold({ requiredRecord, link, output })
      }
    }
  }

  /** Whether the output fetches parents from a member whose inputs wait. The engine will retry. */
  private isUnaffordable(output: Output): boolean {
    const isFetch = output.kind === "send" && output.message.kind === "retransmitByDigest"
    return isFetch && this.accounts.isHolding(output.to)
  }

  /** Holds an output. A message that needs no record skips the queue if its peer has none held. */
  private hold(heldOutput: HeldOutput): void {
    const { requiredRecord, output } = heldOutput
    assert(
      requiredRecord <= (this.wal?.appended ?? 0),
      "an output must not wait for a record that does not exist"
    )
    if (output.kind === "send") {
      const waiting = this.heldByPeer.get(output.to) ?? 0
      if (requiredRecord === 0 && waiting === 0 && this.held.length > 0 && this.wal !== undefined)
        return this.emit(heldOutput)
      this.heldByPeer.set(output.to, waiting + 1)
    }
    this.held.push(heldOutput)
  }

  /** Returns the number of the last record that the output depends on. */
  private getRequiredRecord(output: Output): number {
    if (output.kind === "reply") return this.lastMustSync
    const mayPrecedeSync =
      output.kind === "send" &&
      output.message.kind === "phase" &&
      this.sentBeforeSync.has(output.message.method)
    // When a message of a higher round replaces an earlier message, the earlier one is no longer
    // sent. Suppose that a later message went out before the replacement was durable. A crash could
    // then undo the replacement, and the peer would receive the earlier message out of order.
    if (mayPrecedeSync) return this.lastReplacing > this.durable ? this.lastReplacing : 0
    // A step's `store` output comes first, so this covers the step's own record and all before it.
    return this.wal?.appended ?? 0
  }

  private persist(record: WalRecord): void {
    const { wal, sentBeforeSync } = this
    if (wal === undefined) return
    const { entries } = record
    const canWait = entries.every((entry) => {
      const { kind } = entry
      if (kind === "decided") return sentBeforeSync.has(entry.protocol)
      return kind === "heard" || kind === "heardBy" || kind === "executed"
    })
    const hasSnapshot = entries.some(({ kind }) => kind === "installed")
    if (hasSnapshot) wal.queueParts(this.encodeInParts(record, true))
    else wal.queue(encodeRecord(record, this.recentBodies), canWait)
    if (!canWait) this.lastMustSync = wal.appended
    if (entries.some(({ kind }) => kind === "stepEnded")) this.lastEffectEnd = wal.appended
  }

  private checkpoint(log: Wal): void {
    const record = makeCheckpoint(this.engine)
    if (typeof record === "string") this.halt(record)
    else log.checkpoint(this.encodeInParts(record, false))
  }

  /**
   * Encodes a checkpoint or snapshot as several records. Later records must not refer back to bytes
   * before this one, because replay may start here.
   */
  private encodeInParts(record: WalRecord, isAtomic: boolean): Iterable<Uint8Array> {
    this.recentBodies.clear()
    return encodeParts(record, this.limits.logPartBytes, isAtomic)
  }

  /** Releases held outputs in order, stopping at the first whose record is not durable. */
  private release(): void {
    const { durable } = this
    for (let next = this.held.peek(); next !== undefined; next = this.held.peek()) {
      if (next.requiredRecord > durable) mark("P11: an output waited for the disk")
      if (next.requiredRecord > durable || this.stopped) break
      this.held.shift()
      const { output } = next
      if (output.kind === "send") {
        const held = this.heldByPeer.get(output.to) ?? 0
        assert(held > 0, "a released message must have been held")
        this.heldByPeer.set(output.to, held - 1)
      }
      this.emit(next)
    }
    this.signer?.flush()
  }

  /** Sends a message that has passed the durability barrier and, if necessary, the signer. */
  send({ to, link, message }: OutgoingMessage): void {
    // Drop a message that was produced for an earlier link. The peer requests what it is missing on
    // the new link.
    const open = this.links.get(to)
    if (open?.number !== link || this.stopped) return
    open.sequences.recordSent(message)
    this.ports.sendToPeer(to, this.observers?.onSend(to, message) ?? message)
  }

  private emit({ output, link, requiredRecord }: HeldOutput): void {
    assert(requiredRecord <= this.durable, "an output must not leave before its record is durable")
    const { ports } = this
    switch (output.kind) {
      case "send": {
        const { to, message } = output
        assert(
          link <= (this.links.get(to)?.number ?? link),
          "the engine must not know a newer link than the core"
        )
        if (this.signer === undefined) return this.send({ to, link, message })
        return this.signer.enqueue({ to, link, message })
      }
      case "reply":
        this.observers?.onReply(output.route, output.reply)
        return ports.sendToClient(output.route, output.reply)
      case "combine":
        return this.combine(output.votes)
      case "offer":
        return this.transfer.offer(output.protocol, output.blob)
      case "fetch":
        return this.transfer.start(output)
      case "fetchWaiting":
        return this.transfer.failIfStuck(output.protocol)
      case "run": {
        const effect = this.observers?.traceEffect(output) ?? output.effect
        return ports.run(output.token, effect, output.about)
      }
      case "interrupt":
        return ports.interrupt(output.token)
      case "gapsInherited":
        this.gapEpochs.durable.add(output.epoch)
        return
      case "expiryWatermark":
        this.expiryWatermarkMs = output.expiryWatermarkMs
        return
      case "report":
        return ports.report(output.type, output.detail, output.about, output.thrown)
      case "fault":
        this.accounts.recordFault(output.of, output.fault, output.evidence)
        return
      case "halt":
        return this.halt(output.reason, undefined, false, output.thrown)
      case "store":
      case "barrier":
      case "work":
        return
    }
  }

  private combine(votes: ReadonlyArray<ThresholdVote>): void {
    assert(
      this.thresholdSigner !== undefined,
      "a node with a threshold-signed phase must have its keys"
    )
    this.thresholdSigner.combine(votes, (outcome) => {
      if ("invalid" in outcome && outcome.invalid.length === 0) {
        return this.halt(
          "failed to combine signature shares: the result does not match the group's public key",
          'use the "thresholdKeys" and the share files from a single run of quorate keygen'
        )
      }
      const { message } = votes[0]!
      this.push({ kind: "combined", atMs: this.ports.clock.nowMs(), message, ...outcome })
    })
  }

  halt(reason: string, hint?: string, dataLoss?: boolean, thrown?: unknown): void {
    if (this.stopped) return
    this.stopped = true
    this.ports.halt(reason, hint, dataLoss, thrown)
  }

  private checkWalSpace(): void {
    const full = this.wal?.full ?? false
    if (full === this.logFull) return
    this.logFull = full
    this.step({ kind: "logFull", atMs: this.ports.clock.nowMs(), full })
  }

  /** @param client set if the reason is that this client's account is full */
  private rejectOverloaded(route: Route, message: ClientMessage, client?: string): void {
    if (message.kind !== "request") return
    const { session, index } = message
    const reply = {
      kind: "reply",
      session,
      index,
      body: NO_BYTES,
      code: "resource_exhausted",
      ...(client !== undefined && { detail: this.engine.status.accounts.explain(client) })
    } as const
    this.observers?.onReject(route, reply)
    this.ports.sendToClient(route, reply)
  }
}

/** Returns a checkpoint of the engine as a WAL record, or an error message if encoding fails. */
const makeCheckpoint = (engine: Pick<Engine, "checkpoint">): WalRecord | string => {
  let record: WalRecord
  try {
    record = engine.checkpoint()
  } catch (thrown) {
    return `failed to checkpoint the state: ${(thrown as Error).message}`
  }
  mark("node: checkpoint")
  return record
}

/** Reads ahead, because a command's failure is logged after its decision, which replay executes. */
function* replayExecutions(log: Wal, each: (record: WalRecord) => void): Generator<number, void> {
  const steps = log.previewSteps((bytes) => {
    const entries = findEntries(bytes, "executed")
    if (entries.length > 0) each({ entries })
  })
  for (const _ of steps) yield 0
}

/**
 * Decodes each WAL record and passes it to `each`, stopping at the first invalid record. Yields the
 * fraction of the WAL that has been read.
 *
 * @returns the problem, if the WAL is unreadable or a record is invalid
 */
export function* replayWal(
  log: Wal,
  each: (record: WalRecord) => void
): Generator<number, StorageProblem | undefined> {
  let count = 0
  let invalid: StorageProblem | undefined
  const recentBodies = new RecentBodies()
  const inherited: Array<string> = []
  const unreadable = yield* log.replaySteps((bytes) => {
    count++
    const record = invalid === undefined ? decodeRecord(bytes, recentBodies) : undefined
    if (record === undefined) invalid ??= describeBadRecord(count)
    else if (record.entries[0]?.kind !== "inherited") each(record)
    else {
      inherited.push(formatStateFile(record.entries[0].protocol))
      invalid = replayInherited(log, record, each)
    }
  })
  // An epoch opens only once these records are durable, so a missing one was not a torn write.
  const orphan = log.neededStateFiles.find((name) => !inherited.includes(name))
  const lost = orphan === undefined ? undefined : describeLostState(`${log.path}/${orphan}`)
  return unreadable ?? invalid ?? lost
}

/** Replays an epoch's initial state as if the log itself contained it. */
const replayInherited = (
  log: Wal,
  { entries: [first, ...rest] }: WalRecord,
  each: (record: WalRecord) => void
): StorageProblem | undefined => {
  assert(first?.kind === "inherited", "the record must begin with the inherited state")
  const { protocol, lane, index } = first
  let bodies: ReadonlyArray<Uint8Array>
  try {
    bodies = [...splitAtValues(readStateFile(log.readFile, first))]
  } catch (thrown) {
    const location = `${log.path}/${formatStateFile(protocol)}`
    return isDataLoss(thrown) ? describeLostState(location) : describeReadError(location, thrown)
  }
  for (const [partNumber, body] of bodies.entries())
    each({ entries: [{ kind: "part", protocol, partNumber, body }] })
  each({ entries: [{ kind: "installed", protocol, lane, index, body: NO_BYTES }, ...rest] })
  return undefined
}
