/**
 * The first of three ways to start a test group: engines that the test advances step by step.
 *
 * Use it to test the engine or a protocol under one exact schedule. There is no I/O and no real
 * clock. Each message waits in a queue per pair of nodes until the test delivers it, and each
 * node's log is an array. See "Start a group in a test" in docs/project/testing.md.
 *
 * @example
 * const group = new SteppedGroup(bracha, 4, "byzantine")
 * group.callAll("broadcast", { text: "a" })
 * group.settle()
 * expect(group.answers()).toHaveLength(4)
 */
import { bytesEqual } from "../../../src/base/bytes.ts"
import { LIMITS, type Limits } from "../../../src/base/limits.ts"
import type { NodeId } from "../../../src/base/NodeId.ts"
import { makeQuorumSystem, type QuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import { describeProtocols } from "../../../src/server/engine/describeProtocols.ts"
import { Engine } from "../../../src/server/engine/engine.ts"
import { fetchState } from "../../../src/server/engine/replication/installSnapshot.ts"
import type { Input } from "../../../src/server/engine/types/input.ts"
import type { Output } from "../../../src/server/engine/types/output.ts"
import { type ProtocolSpec, tryDecode } from "../../../src/server/engine/types/protocol.ts"
import type { Snapshot } from "../../../src/server/engine/types/snapshot.ts"
import type { WalEntry, WalRecord } from "../../../src/server/engine/types/walRecord.ts"
import { decodeState } from "../../../src/state/stateCodec.ts"
import { listAddedPhases } from "../../../src/wire/definitions.ts"
import { decodeLane, isSession } from "../../../src/wire/messages/laneKey.ts"
import {
  type ClientMessage,
  getMethodId,
  isAbandonment,
  type PeerMessage,
  type Reply,
  type Request
} from "../../../src/wire/messages/message.ts"
import { makeSession } from "./jsonProtocol.ts"

export interface SteppedGroupOptions {
  /** Whether the constructor boots and links all nodes. Defaults to true. */
  readonly start?: boolean
}

type Unstamped<T> = T extends { readonly atMs: number } ? Omit<T, "atMs"> : T
/** An engine input without its timestamp, which the group adds. */
export type SteppedInput = Unstamped<Input>

/** Identifies a call and its client. */
export interface CallRef {
  /** The client's number. Defaults to 1. */
  readonly client?: number
  /** The identity by which the node knows the client. By default, the client is anonymous. */
  readonly name?: string
  /** The time at which the client opened its session. Defaults to 1,000. */
  readonly openedMs?: number
  /** The call's one-based index in its session. Defaults to 1. */
  readonly index?: number
  /** The client acknowledges the replies to all calls below this index. Defaults to 1. */
  readonly ackedBelow?: number
  /** How long the client will wait. By default, the request specifies no deadline. */
  readonly deadlineMs?: number
}

/** A decoded phase message. */
export interface SentMessage {
  readonly phase: string
  readonly message: unknown
  readonly index: number
  readonly round: number
  /** The lane's name, which is absent if the message belongs to a client's call. */
  readonly lane?: string
}

/** A message in flight. Only phase messages have the fields of `SentMessage`. */
export interface InFlightMessage extends Partial<SentMessage> {
  readonly from: NodeId
  readonly to: NodeId
}

export interface Decision {
  readonly index: number
  readonly commands: ReadonlyArray<unknown>
}
const STEP_MS = 100

/** A node's reply to a client. */
export interface ClientReply {
  readonly from: NodeId
  readonly index: number
  /** The error code, which is absent on success. */
  readonly code?: string
  readonly detail?: string
  /** All sessions that were opened at or before this time have expired. */
  readonly expiryWatermarkMs?: number
}

/** A node's disk writes, in order. Tests should treat the elements as opaque. */
export type Disk = ReadonlyArray<unknown>

export class SteppedGroup {
  readonly ids: ReadonlyArray<NodeId>
  readonly engines = new Map<NodeId, Engine>()
  readonly logs = new Map<NodeId, Array<WalRecord>>()
  readonly replies: Array<{
    readonly from: NodeId
    readonly route: number
    readonly reply: Reply
  }> = []
  readonly outputs: Array<{ readonly from: NodeId; readonly output: Output }> = []
  /** The messages in flight on each link, keyed by "FROM>TO". */
  readonly queues = new Map<string, Array<PeerMessage>>()
  atMs = 2_000
  /** The protocol of the nodes that boot from now on. */
  protocol: ProtocolSpec
  protected readonly system: QuorumSystem
  protected readonly limits: Limits
  /** The last sequence number that `send` used on each link. */
  private readonly sequences = new Map<string, number>()

  constructor(
    protocol: ProtocolSpec,
    size: number,
    faults: "crash" | "byzantine",
    limits: Partial<Limits> = {},
    { start = true }: SteppedGroupOptions = {}
  ) {
    this.protocol = protocol
    this.ids = Array.from({ length: size }, (_, i) => i + 1)
    this.system = makeQuorumSystem(this.ids, faults)
    this.limits = { ...LIMITS, ...limits }
    if (!start) return
    for (const id of this.ids) this.boot(id)
    this.linkAll()
  }

  /** Starts a new engine from the node's log. */
  boot(node: NodeId, expiryWatermarkMs = 0): void {
    this.replay(node)
    this.input(node, { kind: "started", expiryWatermarkMs })
  }

  /** Creates an engine and replays the node's log, without sending it the `started` input. */
  replay(node: NodeId): Engine {
    const engine = new Engine({
      self: node,
      system: this.system,
      protocols: [this.protocol],
      limits: this.limits,
      isEffect: (value: any) => value?.effect !== undefined,
      sign: (message) => new Uint8Array(64).fill(message.index),
      verifier: () => true,
      reportsWork: this.system.model === "byzantine"
    })
    const log = this.logs.get(node) ?? []
    this.logs.set(node, log)
    this.engines.set(node, engine)
    for (const record of log) {
      for (const output of engine.step({ kind: "replay", record })) this.output(node, output)
    }
    return engine
  }

  /** Runs one step of a node at the current time. */
  input(node: NodeId, input: SteppedInput): void {
    for (const output of this.engines.get(node)!.step({ ...input, atMs: this.atMs } as Input))
      this.output(node, output)
  }

  protected output(from: NodeId, output: Output): void {
    this.outputs.push({ from, output })
    if (output.kind === "store") this.logs.get(from)!.push(output.record)
    else if (output.kind === "send") this.queues.get(`${from}>${output.to}`)?.push(output.message)
    else if (output.kind === "reply")
      this.replies.push({ from, route: output.route, reply: output.reply })
  }

  /** Delivers a request to one node, over the client link that `route` identifies. */
  call(node: NodeId, request: Request, route?: number): void
  /** Builds a request from a message, or from raw bytes, and delivers it to one node. */
  call(node: NodeId, method: string, message: object | Uint8Array, which?: CallRef): void
  call(
    node: NodeId,
    target: Request | string,
    detail?: number | object,
    which: CallRef = {}
  ): void {
    const isBuilt = typeof target !== "string"
    this.input(node, {
      kind: "request",
      route: typeof detail === "number" ? detail : 1,
      ...(which.name && { client: which.name }),
      request: isBuilt ? target : this.makeRequest(target, detail as object, which)
    })
  }
  /** Delivers a call to all nodes. */
  callAll(method: string, message: object, which: CallRef = {}): void {
    for (const id of this.ids) this.call(id, method, message, which)
  }

  /** Delivers a real client's message to a node, over the link that `route` identifies. */
  take(node: NodeId, message: ClientMessage, route: number): void {
    if (message.kind === "request") this.call(node, message, route)
    else if (message.kind === "cancel") this.input(node, { ...message, route })
  }
  /** Removes and returns the queued replies, so that a test can pass them to real clients. */
  takeReplies(): ReadonlyArray<{ from: NodeId; route: number; reply: Reply }> {
    return this.replies.splice(0)
  }
  /** Cancels a call at one node. */
  cancel(node: NodeId, which: CallRef = {}): void {
    const session = this.sessionOf(which)
    this.input(node, { kind: "cancel", route: 1, session, index: which.index ?? 1 })
  }
  /**
   * Completes a node's oldest running Effect. Handlers represent an Effect as `{ effect }`, where
   * `effect` is a function that returns the result.
   * @returns False if no Effect is running.
   */
  endEffect(node: NodeId): boolean {
    const started = this.outputs.find(({ from, output }) => from === node && output.kind === "run")
    if (started?.output.kind !== "run") return false
    this.outputs.splice(this.outputs.indexOf(started), 1)
    const { token, effect } = started.output as { token: number; effect: any }
    this.input(node, { kind: "effectResult", token, result: effect.effect() })
    return true
  }

  /**
   * Ends a node's latest state transfer.
   * @param result the bytes, or the reason for a failure. Defaults to the offered snapshot.
   */
  endFetch(node: NodeId, result?: Uint8Array | string): void {
    const { protocol, digest } = this.outputs
      .flatMap(({ from, output }) => (from === node && output.kind === "fetch" ? output : []))
      .at(-1)!
    result ??= this.outputs
      .flatMap(({ output }) => (output.kind === "offer" ? output.blob : []))
      .find((blob) => bytesEqual(blob.digest, digest))!.bytes
    this.input(node, { kind: "fetched", protocol, digest, result })
  }
  /** Makes a node fetch and install a state that its protocol has not asked for. */
  transferState(node: NodeId, { index, bytes }: { index: number; bytes: Uint8Array }): void {
    const { state } = this.engines.get(node)!
    const [machine] = state.machines.values()
    const [protocol, digest] = [machine!.protocol.id, new Uint8Array(32)]
    fetchState(state, machine!, { index, digest, length: bytes.length }, [])
    this.input(node, { kind: "fetched", protocol, digest, result: bytes })
  }
  /** Returns a snapshot of a node's state machine. */
  snapshot(node: NodeId): Snapshot {
    const [machine] = this.engines.get(node)!.state.machines.values()
    return machine!.snapshot()
  }

  /** Delivers messages until each link is empty or `only` blocks the link's next message. */
  settle(only: (from: NodeId, to: NodeId, message: PeerMessage) => boolean = () => true): void {
    for (let moved = true; moved;) {
      moved = false
      this.tickAll()
      for (const [pair, queue] of this.queues) {
        const [from, to] = pair.split(">").map(Number) as [NodeId, NodeId]
        while (queue[0] !== undefined && only(from, to, queue[0])) {
          this.input(to, { kind: "message", from, message: queue.shift()! })
          moved = true
        }
      }
    }
  }
  /** Like `settle`, but passes decoded messages to `only`. */
  pass(only?: (message: InFlightMessage) => boolean): void {
    this.settle(only && ((from, to, message) => only({ from, to, ...this.sentIn(message) })))
  }
  /** Ticks every node, so that the nodes report their progress and retry their reads. */
  protected tickAll(): void {
    for (const id of this.ids) this.input(id, { kind: "tick" })
    for (const [id, engine] of this.engines)
      while (engine.readsDue) this.input(id, { kind: "retryReads" })
  }

  /** Injects a handcrafted phase message from a Byzantine member. */
  send(
    from: NodeId,
    to: NodeId,
    phase: string,
    message: object | Uint8Array,
    more: CallRef & {
      readonly lane?: string
      readonly round?: number
      /** The member that the message claims as its author, together with `signature`. */
      readonly author?: NodeId
      readonly signature?: Uint8Array
    } = {}
  ): void {
    const { lane, index = 1, round = 0, ackedBelow = 1, author, signature } = more
    const link = `${from}>${to}`
    const sequence = (this.sequences.get(link) ?? 0) + 1
    this.sequences.set(link, sequence)
    this.input(to, {
      kind: "message",
      from,
      message: {
        kind: "phase",
        sequence,
        lane: lane ?? this.sessionOf(more),
        index,
        method: this.method(phase),
        round,
        ackedBelow: lane === undefined ? ackedBelow : 0,
        body: message instanceof Uint8Array ? message : this.codec(phase).encode(message),
        ...(author && { author }),
        ...(signature && { signature })
      }
    })
  }

  link(one: NodeId, other: NodeId): void {
    this.queues.set(`${one}>${other}`, [])
    this.queues.set(`${other}>${one}`, [])
    this.announcePeer(one, other)
    this.announcePeer(other, one)
  }
  private announcePeer(node: NodeId, peer: NodeId): void {
    const addedPhases = listAddedPhases(this.describe(node), this.describe(peer))
    this.input(node, { kind: "peerUp", peer, storeId: this.getStoreId(peer), addedPhases })
  }
  private describe(node: NodeId): string {
    const protocols = this.engines.get(node)?.state.handlers.protocols.values() ?? []
    return describeProtocols(Array.from(protocols, ({ spec }) => spec))
  }
  protected linkAll(): void {
    for (const a of this.ids) for (const b of this.ids) if (a < b) this.link(a, b)
  }
  protected getStoreId(node: NodeId): string {
    return `s${node}`
  }
  /** Breaks a link, which loses all messages in flight between the two nodes. */
  cut(one: NodeId, other: NodeId): void {
    this.queues.delete(`${one}>${other}`)
    this.queues.delete(`${other}>${one}`)
    this.input(one, { kind: "peerDown", peer: other })
    this.input(other, { kind: "peerDown", peer: one })
  }
  /** Cuts all of a node's links. */
  isolate(node: NodeId): void {
    for (const other of this.ids) if (other !== node) this.cut(node, other)
  }
  /** Restores all of a node's links. */
  reconnect(node: NodeId): void {
    for (const other of this.ids) if (other !== node) this.link(node, other)
  }

  disk(node: NodeId): Disk {
    return [...this.logs.get(node)!]
  }
  /** Restarts a node from its own disk or the given one. Call `reconnect` afterward. */
  restart(node: NodeId, disk = this.disk(node)): void {
    this.isolate(node)
    this.logs.set(node, [...(disk as ReadonlyArray<WalRecord>)])
    this.boot(node)
  }
  /** Restarts a node with no state, as in a group that is not durable. */
  forget(node: NodeId): void {
    this.isolate(node)
    this.logs.set(node, [])
    this.boot(node, this.atMs + LIMITS.sessionAheadMsMax)
  }
  /** Replaces the contents of a node's disk with a checkpoint. */
  compact(node: NodeId): void {
    this.logs.set(node, [this.engines.get(node)!.checkpoint()])
  }

  /** Returns the total body size of the phase messages in flight from one node to another. */
  bytesInFlight(from: NodeId, to: NodeId): number {
    const queue = this.queues.get(`${from}>${to}`) ?? []
    return queue.reduce((sum, it) => sum + (it.kind === "phase" ? it.body.length : 0), 0)
  }
  /** Drops the matching messages in flight. */
  lose(which: (message: InFlightMessage) => boolean): void {
    for (const [link, queue] of this.queues) {
      const [from, to] = link.split(">").map(Number) as [NodeId, NodeId]
      const left = queue.filter((message) => !which({ from, to, ...this.sentIn(message) }))
      this.queues.set(link, left)
    }
  }
  /** Advances time and ends a turn at one node, without delivering any messages. */
  wait(node: NodeId, ms: number): void {
    this.atMs += ms
    this.input(node, { kind: "turnEnd" })
  }
  /** Advances time in small steps, and delivers messages after each step. */
  later(ms: number, only?: (message: InFlightMessage) => boolean): void {
    for (const endMs = this.atMs + ms; this.atMs < endMs;) {
      this.atMs += Math.min(STEP_MS, endMs - this.atMs)
      this.pass(only)
    }
  }

  /** Returns a node's log entries, oldest first. */
  logEntries(node: NodeId): ReadonlyArray<WalEntry> {
    return this.logs.get(node)!.flatMap((record) => record.entries)
  }
  /** Returns the kinds of a node's log entries in order, omitting bookkeeping about its peers. */
  logged(node: NodeId): ReadonlyArray<string> {
    return this.logEntries(node)
      .map(({ kind }) => kind)
      .filter((kind) => !/^(member|heard.*)$/.test(kind))
  }
  /** Returns a node's decisions in the order in which it logged them. */
  decided(node: NodeId): ReadonlyArray<Decision> {
    const { decode } = this.protocol.stateful!.stateMachine!.command
    return this.logEntries(node).flatMap((entry) => {
      if (entry.kind !== "decided") return []
      return [{ index: entry.index, commands: entry.items.map(({ command }) => decode(command)) }]
    })
  }

  /** Returns all replies, sorted and formatted as "NODE: body" or "NODE: code". */
  answers(): ReadonlyArray<string> {
    return this.replies
      .map(({ from, reply }) => `${from}: ${reply.code ?? decodeLane(reply.body)}`)
      .sort()
  }
  /** All replies, in the order in which they were sent. */
  get clientReplies(): ReadonlyArray<ClientReply> {
    return this.replies.map(({ from, reply }) => {
      const { index, code, detail, expiryWatermarkMs } = reply
      return {
        from,
        index,
        ...(code && { code }),
        ...(detail && { detail }),
        ...(expiryWatermarkMs && { expiryWatermarkMs })
      }
    })
  }
  /** Clears the recorded replies. */
  forgetAnswers(): void {
    this.replies.length = 0
  }
  /** Returns the phase messages that a node has sent, in order. */
  sent(node: NodeId): ReadonlyArray<SentMessage> {
    return this.logEntries(node).flatMap((entry) =>
      entry.kind === "phase" ? (this.sentIn(entry) ?? []) : []
    )
  }
  /** Returns the sorted indexes of the calls for which a node has logged a final reply. */
  ended(node: NodeId): ReadonlyArray<number> {
    return this.logEntries(node)
      .flatMap((entry) => (entry.kind === "final" ? [entry.index] : []))
      .sort((one, other) => one - other)
  }
  /** Returns a node's protocol state. */
  state<State>(node: NodeId): State {
    const { entries } = this.engines.get(node)!.checkpoint()
    const kept = entries.flatMap((entry) => (entry.kind === "state" ? [entry.body] : []))
    return decodeState(kept[0]!) as State
  }
  /** Returns a node's application state. */
  application<State>(node: NodeId): State {
    const { entries } = this.engines.get(node)!.checkpoint()
    const kept = entries.flatMap((entry) => (entry.kind === "installed" ? [entry.body] : []))
    return (decodeState(kept[0]!) as ReadonlyArray<unknown>)[2] as State
  }
  /** Returns the events that a node has reported to its operator. */
  reports(node: NodeId): ReadonlyArray<string> {
    return this.outputs.flatMap(({ from, output }) =>
      from === node && output.kind === "report" ? [`${output.type} ${output.detail}`] : []
    )
  }
  /** Returns a node's counters of dropped and rejected inputs, by reason. */
  counts(node: NodeId): { readonly [reason: string]: number } {
    return this.engines.get(node)!.status.counters
  }
  /** Returns the number of entries in each of a node's tables. */
  sizes(node: NodeId): { readonly [table: string]: number } {
    return this.engines.get(node)!.status.size()
  }
  /** Returns the equivocations that a node has detected: each author and its two messages. */
  evidence(node: NodeId): ReadonlyArray<readonly [author: NodeId, one: unknown, other: unknown]> {
    const { all } = this.engines.get(node)!.state.equivocations
    return all.map(({ author, method, first, second }) => {
      const { decode } = this.codec(this.nameOf(method)!)
      return [author, decode(first), decode(second)]
    })
  }
  /** Whether any node has halted itself. */
  get hasHalted(): boolean {
    return this.outputs.some(({ output }) => output.kind === "halt")
  }

  private makeRequest(method: string, message: object, which: CallRef): Request {
    return {
      kind: "request",
      method: this.method(method),
      body: message instanceof Uint8Array ? message : this.codec(method).encode(message),
      session: this.sessionOf(which),
      index: which.index ?? 1,
      ackedBelow: which.ackedBelow ?? 1,
      deadlineMs: which.deadlineMs ?? 0
    }
  }
  private sessionOf({ client = 1, openedMs }: CallRef): string {
    return makeSession(client, openedMs)
  }
  private method(name: string): number {
    return getMethodId(this.protocol.methods.find((method) => method.name === name)!.fullName)
  }
  private codec(name: string) {
    return this.protocol.methods.find((method) => method.name === name)!.input
  }
  private nameOf(id: number): string | undefined {
    return this.protocol.methods.find(({ fullName }) => getMethodId(fullName) === id)?.name
  }
  private sentIn(message: PeerMessage): SentMessage | undefined {
    if (message.kind !== "phase" || isAbandonment(message)) return undefined
    const { method, index, round, lane, body } = message
    const phase = this.nameOf(method)!
    return {
      phase,
      message: tryDecode(this.codec(phase), body),
      index,
      round,
      ...(!isSession(lane) && { lane })
    }
  }
}
