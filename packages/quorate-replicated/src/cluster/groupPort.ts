/**
 * Implements `GroupPort` over the connections of the replica's own Paxos node.
 *
 * Log entries and forwarded commands are batched. A call is aborted when the leader or the epoch
 * changes, so that the caller can retry without waiting for a timeout.
 *
 * The port also estimates cluster time from the replicas' clocks.
 */
import { setTimeout as sleep } from "node:timers/promises"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { CallError, type GroupConfig, Quorum, StateMachine } from "quorate"
import type { Result } from "quorate/gen/quorate/v1/application_pb.js"
import { makePaxosClient, Paxos } from "quorate/paxos"
import type { EpochInfo, Reconfigurator } from "quorate/runtime"
import { pause, startTimer } from "../clock.ts"
import { CpuLimiter } from "../cpuLimit.ts"
import type { Entry } from "../entry.ts"
import { Replicas } from "../gen/replicated/v1/replicated_quorate.ts"
import { getCallPort, getCodec, getMethods, toCallError } from "../internal/node.ts"
import { encodeState, LIMITS } from "../internal/pure.ts"
import type { CommandRequest, GroupPort, Outcome } from "../replica.ts"
import { anySignal } from "../signals.ts"
import { TooLargeError } from "../state/validState.ts"
import { ENTRY_BYTES_MAX } from "../stateMachine.ts"
import { makeBatcher } from "./batcher.ts"
import { findMedianOffset } from "./clockOffsets.ts"
import { type BatchId, BatchSender, getRequestBytes } from "./forwarding.ts"
import { decodeResponses, encodeBatch, encodeResponses } from "./outcomes.ts"
import { makeLogMachine } from "./protocol.ts"

/** The timeout of a call to a single replica. */
const DIRECT_CALL_TIMEOUT_MS = 5_000

const logMachine = makeLogMachine(() => {})
const log = makePaxosClient(logMachine)

const SUBMIT = getMethods(Paxos.descriptor).find(({ name }) => name === "submit")!
const FORWARD = getMethods(Replicas.descriptor).find(({ name }) => name === "forward")!
const FIRST_REPLY = Quorum.first<object>()

/**
 * The maximum number of entry batches in flight. With two, a busy group performs more and smaller
 * disk writes, and latency does not improve.
 */
const PROPOSALS_IN_FLIGHT_MAX = 1
interface ForwardedRequest {
  readonly node: number
  readonly request: CommandRequest
}
/** The timeout of a forwarded command, after which the caller retries at the current leader. */
const FORWARD_TIMEOUT_MS = 3_000
/** The timeout of a leadership transfer or of reading a clock. */
const CONTROL_TIMEOUT_MS = 500
/** How often the leader compares clocks with its peers, since any clock may have been adjusted. */
const CLOCK_SYNC_MS = 2_000

export class PaxosGroupPort implements GroupPort {
  readonly self: number
  readonly stateBytesMax: number
  /** Set once the node is listening. */
  reconfigurator: Reconfigurator | undefined
  private leaderId = 0
  private readonly stopping: AbortSignal
  /** Aborts calls when the next epoch starts, because the old members may never respond. */
  private epochCalls = new AbortController()
  /** Aborts calls to the leader when it is replaced, because it may have crashed. */
  private leaderCalls = new AbortController()
  /** Aborts the calls of {@link callDirectly}, when either the epoch or the leader changes. */
  private readonly directCalls = new Set<() => void>()
  /** The last target of a direct call. The client caches its work by this array's identity. */
  private targets: ReadonlyArray<number> = []
  /** Identifies this process with 96 random bits. */
  private readonly processId = crypto.getRandomValues(Buffer.alloc(12)).toString("base64url")
  private idCount = 0

  constructor(self: number, group: GroupConfig, stopping: AbortSignal) {
    this.self = self
    this.stateBytesMax = group.stateBytesMax ?? LIMITS.stateBytesMax
    this.stopping = stopping
  }

  /** Called when the node starts a new epoch. */
  onEpochStart(): void {
    this.epochCalls.abort()
    this.epochCalls = new AbortController()
    for (const abort of this.directCalls) abort()
  }

  readonly leader = (): number => this.leaderId

  /** @param leader the ID of the leader as known to this node, or 0 if there is none */
  setLeader(leader: number): void {
    if (leader === this.leaderId) return
    this.leaderId = leader
    this.cpuLimiter.mayHaveBlockedPeer = true
    this.leaderCalls.abort()
    this.leaderCalls = new AbortController()
    for (const abort of this.directCalls) abort()
    this.batchSender.onLeaderChange()
    if (leader === this.self) void this.runClockSync(this.leaderCalls.signal)
  }

  readonly submit = (entry: Entry): Promise<number> => {
    const bytes = encodeState(entry)
    if (bytes.length <= ENTRY_BYTES_MAX) return this.propose(bytes, bytes.length)
    throw new TooLargeError(`${bytes.length} bytes`, ENTRY_BYTES_MAX)
  }
  private readonly propose = makeBatcher(async (entries: ReadonlyArray<Uint8Array>) => {
    for (; this.leaderId === 0; await this.pause()) this.stopping.throwIfAborted()
    // The request goes only to the leader. Followers need no copy in case of failover, because the
    // callers of lost entries retry.
    const operation = StateMachine.encodeOperation(logMachine, { entries: [...entries] })
    const result = await this.callDirectly(SUBMIT, this.leaderId, operation)
    const { index } = StateMachine.decodeResult(logMachine, result as Result)
    return entries.map(() => Number(index))
  }, PROPOSALS_IN_FLIGHT_MAX)

  readonly readIndex = async (): Promise<number> => {
    for (;;) {
      const { signal } = this.epochCalls
      try {
        const replies = await this.call(log.readEach({}))
        return Math.max(...replies.map(({ index }) => Number(index)))
      } catch (error) {
        // Retry if the epoch has changed, which may also have happened while this node was down.
        // A node that abandons an epoch closes that epoch's clients, which cancels their calls.
        const hasEpochEnded =
          error instanceof CallError &&
          (error.reason === "epoch_ended" || error.code === "canceled")
        if ((!signal.aborted && !hasEpochEnded) || this.stopping.aborted) throw error
        await this.pause()
      }
    }
  }

  readonly forward = (node: number, request: CommandRequest): Promise<Outcome> =>
    this.forwardBatched({ node, request }, getRequestBytes(request))
  private readonly forwardBatched = makeBatcher((batch: ReadonlyArray<ForwardedRequest>) => {
    const requests = batch.map(({ request }) => request)
    // The whole batch goes to the leader that its first request named. If that node has been
    // deposed since then, it responds with `notLeader`, and the callers retry.
    return this.batchSender.send(batch[0]!.node, requests)
  })
  readonly batchSender = new BatchSender(this.processId, {
    sendOneWay: (node, batch) =>
      void this.callDirectly(FORWARD, node, encodeBatch(batch, this.self)).catch(() => {}),
    execute: (node, batch) => {
      const execute = Replicas.use((it) =>
        it.execute(node, encodeBatch(batch, this.self), { timeout: FORWARD_TIMEOUT_MS })
      )
      return this.call(execute, this.leaderCalls.signal).then(decodeResponses)
    }
  })

  /** Responds to a one-way batch. If that fails, the follower resends the batch. */
  respond(node: number, batch: BatchId, outcomes: ReadonlyArray<Outcome>): void {
    const respond = Replicas.use((it) => it.respond(node, encodeResponses(batch, outcomes)))
    this.call(respond).catch(() => {})
  }

  private fetchTime(node: number) {
    return this.call(Replicas.use((it) => it.getTime(node, {}, { timeout: CONTROL_TIMEOUT_MS })))
  }

  /** The offset of cluster time from the monotonic clock, `performance.now()`. */
  private clockOffsetMs = Date.now() - performance.now()
  readonly now = (): number => Math.floor(performance.now() + this.clockOffsetMs)

  /**
   * Adopts the median of the local clock and the peers' clocks. The responses also show that no
   * endless command is blocking a former leader.
   */
  readonly syncClock = async (): Promise<void> => {
    const leaderChanged = this.leaderCalls.signal
    const clocks = this.peers.map(async (node) => {
      const sentMs = performance.now()
      const { timeMs } = await this.fetchTime(node)
      return timeMs - (sentMs + performance.now()) / 2
    })
    const onAllResponded = (): void => {
      if (!leaderChanged.aborted && clocks.length + 1 === this.group?.nodes.length)
        this.cpuLimiter.mayHaveBlockedPeer = false
    }
    Promise.all(clocks).then(onAllResponded, () => {})
    this.clockOffsetMs = await findMedianOffset(Date.now() - performance.now(), clocks)
  }

  private async runClockSync(leadershipLost: AbortSignal): Promise<void> {
    const signal = anySignal([leadershipLost, this.stopping])
    while (!signal.aborted) {
      await sleep(CLOCK_SYNC_MS, undefined, { signal, ref: false }).then(this.syncClock, () => {})
    }
  }

  private async transferLeadership(node: number): Promise<void> {
    await this.call(
      Paxos.use((it) => it.transferLeadership(node, {}, { timeout: CONTROL_TIMEOUT_MS }))
    )
  }

  /** Transfers leadership to a peer, which avoids a failover delay of about half a second. */
  async stepDown(): Promise<void> {
    const untilMs = performance.now() + CONTROL_TIMEOUT_MS
    for (const peer of this.peers) {
      if (this.leaderId !== this.self) return
      const isAcknowledged = await this.transferLeadership(peer).then(
        () => true,
        () => false
      )
      while (isAcknowledged && this.leaderId === this.self && performance.now() < untilMs)
        await sleep(1)
    }
  }

  private readonly cpuLimiter = new CpuLimiter(() => this.group?.nodes.length === 1)
  readonly runWithCpuLimit = this.cpuLimiter.run
  /** Every entry contains three IDs, so they are shorter than UUIDs. */
  readonly makeId = (): string => this.processId + (this.idCount++).toString(36)
  readonly pause = pause
  readonly startTimer = startTimer

  /** The connected peers in the active epoch. */
  private get peers(): ReadonlyArray<number> {
    return this.activeEpoch?.connected.filter((id) => id !== this.self) ?? []
  }
  /** The configuration of the active epoch. */
  get group(): GroupConfig | undefined {
    return this.activeEpoch?.group
  }
  private get activeEpoch(): EpochInfo | undefined {
    return this.reconfigurator?.epoch()
  }

  /**
   * Calls one node through the client's call table, bypassing the generated Effect client. Every
   * slot makes these calls, and {@link call} would add a fiber and an `AbortSignal` to each.
   */
  private callDirectly(method: typeof SUBMIT, node: number, request: object): Promise<object> {
    return new Promise((resolve, reject) => {
      const clients = this.reconfigurator?.clients() as Context.Context<Replicas> | undefined
      // The clients of all services share one port.
      const port = clients && getCallPort(Context.get(clients, Replicas))
      if (port === undefined || port.system.rank(node) < 0)
        throw new Error(`failed to call node ${node}: it is not in a running epoch`)
      if (this.targets[0] !== node) this.targets = [node]
      const body = getCodec(method.desc.input).encode(request)
      const abort = (): void => {
        this.directCalls.delete(abort)
        cancel()
        reject(new Error("leader or epoch changed"))
      }
      this.directCalls.add(abort)
      const cancel = port.start({
        method: method.id,
        name: method.fullName,
        call: method.call,
        targets: this.targets,
        body: () => body,
        decode: getCodec(method.desc.output).decode,
        policy: FIRST_REPLY,
        timeoutMs: DIRECT_CALL_TIMEOUT_MS,
        done: (result) => {
          this.directCalls.delete(abort)
          if (result.ok) resolve(result.value)
          else reject(toCallError(method.fullName, result))
        }
      })
    })
  }

  private async call<A>(
    call: Effect.Effect<A, Error, Paxos | Replicas>,
    signal?: AbortSignal
  ): Promise<A> {
    let clients = this.reconfigurator?.clients()
    for (; clients === undefined; clients = this.reconfigurator?.clients()) {
      this.stopping.throwIfAborted()
      await this.pause()
    }
    const served = Effect.provide(call, clients as Context.Context<Paxos | Replicas>)
    return Effect.runPromise(served, { signal: signal ?? this.epochCalls.signal })
  }
}
