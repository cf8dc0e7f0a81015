/**
 * A group whose messages are delivered only when the test allows it. Tests of guarantees use this
 * facade to work with calls, phases and replies without depending on the engine's internals.
 */
import { LIMITS, type Limits } from "../../../src/base/limits.ts"
import type { NodeId } from "../../../src/base/NodeId.ts"
import { type ProtocolSpec, tryDecode } from "../../../src/server/types/protocol.ts"
import type { WalRecord } from "../../../src/server/types/walRecord.ts"
import { decodeState } from "../../../src/state/stateCodec.ts"
import { isSession } from "../../../src/wire/messages/laneKey.ts"
import {
  type ClientMessage,
  getMethodId,
  type PeerMessage,
  type Reply
} from "../../../src/wire/messages/message.ts"
import { EngineGroup, makeSession } from "./jsonProtocol.ts"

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
  private readonly nodes: EngineGroup
  private readonly protocol: ProtocolSpec
  private readonly numbers = new Map<string, number>()

  constructor(
    protocol: ProtocolSpec,
    size: number,
    faults: "crash" | "byzantine",
    limits: Partial<Limits> = {}
  ) {
    this.protocol = protocol
    this.nodes = new EngineGroup(protocol, size, faults, limits)
  }

  get ids(): ReadonlyArray<NodeId> {
    return this.nodes.ids
  }
  get atMs(): number {
    return this.nodes.atMs
  }
  set atMs(atMs: number) {
    this.nodes.atMs = atMs
  }

  /**
   * Delivers one attempt of a call to one node.
   * @param message The request, or raw bytes that are sent without encoding.
   */
  call(node: NodeId, method: string, message: object | Uint8Array, which: CallRef = {}): void {
    this.nodes.input(node, {
      kind: "request",
      route: 1,
      ...(which.name && { client: which.name }),
      request: {
        kind: "request",
        method: this.method(method),
        body: message instanceof Uint8Array ? message : this.codec(method).encode(message),
        session: this.sessionOf(which),
        index: which.index ?? 1,
        ackedBelow: which.ackedBelow ?? 1,
        deadlineMs: which.deadlineMs ?? 0
      }
    })
  }
  /** Delivers a call to all nodes. */
  callAll(method: string, message: object, which: CallRef = {}): void {
    for (const id of this.ids) this.call(id, method, message, which)
  }

  /** Delivers a real client's message to a node, over the link that `route` identifies. */
  take(node: NodeId, message: ClientMessage, route: number): void {
    if (message.kind === "request") this.nodes.call(node, message, route)
    else if (message.kind === "cancel") this.nodes.input(node, { ...message, route })
  }
  /** Removes and returns the queued replies, so that a test can pass them to real clients. */
  takeReplies(): ReadonlyArray<{ from: NodeId; route: number; reply: Reply }> {
    return this.nodes.replies.splice(0)
  }
  /** Cancels a call at one node. */
  cancel(node: NodeId, which: CallRef = {}): void {
    const session = this.sessionOf(which)
    this.nodes.input(node, { kind: "cancel", route: 1, session, index: which.index ?? 1 })
  }
  /**
   * Completes a node's oldest running Effect. Handlers represent an Effect as `{ effect }`, where
   * `effect` is a function that returns the result.
   * @returns False if no Effect is running.
   */
  endEffect(node: NodeId): boolean {
    return this.nodes.run(node)
  }

  /** Delivers messages and progress reports until each link is empty or `only` blocks it. */
  pass(only: (message: InFlightMessage) => boolean = () => true): void {
    this.nodes.settle((from, to, message) => only({ from, to, ...this.sentIn(message) }))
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
    const sequence = (this.numbers.get(link) ?? 0) + 1
    this.numbers.set(link, sequence)
    this.nodes.input(to, {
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

  cut(one: NodeId, other: NodeId): void {
    this.nodes.cut(one, other)
  }
  link(one: NodeId, other: NodeId): void {
    this.nodes.link(one, other)
  }
  /** Cuts all of a node's links. `back` restores them. */
  away(node: NodeId): void {
    for (const other of this.ids) if (other !== node) this.cut(node, other)
  }
  back(node: NodeId): void {
    for (const other of this.ids) if (other !== node) this.link(node, other)
  }

  disk(node: NodeId): Disk {
    return [...this.nodes.logs.get(node)!]
  }
  /** Restarts a node from its own disk or the given one. Call `back` to reconnect it. */
  restart(node: NodeId, disk = this.disk(node)): void {
    this.away(node)
    this.nodes.logs.set(node, [...(disk as ReadonlyArray<WalRecord>)])
    this.nodes.boot(node)
  }
  /** Restarts a node with no state, as in a group that is not durable. */
  forget(node: NodeId): void {
    this.away(node)
    this.nodes.logs.set(node, [])
    this.nodes.boot(node, this.atMs + LIMITS.sessionAheadMsMax)
  }
  /** Replaces the contents of a node's disk with a checkpoint. */
  compact(node: NodeId): void {
    this.nodes.logs.set(node, [this.nodes.engines.get(node)!.checkpoint()])
  }

  /** Returns the total body size of the phase messages in flight from one node to another. */
  bytesOnWay(from: NodeId, to: NodeId): number {
    const queue = this.nodes.queues.get(`${from}>${to}`) ?? []
    return queue.reduce((sum, it) => sum + (it.kind === "phase" ? it.body.length : 0), 0)
  }
  /** Drops the matching messages in flight. */
  lose(which: (message: InFlightMessage) => boolean): void {
    for (const [link, queue] of this.nodes.queues) {
      const [from, to] = link.split(">").map(Number) as [NodeId, NodeId]
      const left = queue.filter((message) => !which({ from, to, ...this.sentIn(message) }))
      this.nodes.queues.set(link, left)
    }
  }
  /** Advances time and ends a turn at one node, without delivering any messages. */
  wait(node: NodeId, ms: number): void {
    this.atMs += ms
    this.nodes.input(node, { kind: "turnEnd" })
  }
  /** Advances time in small steps, and delivers messages after each step. */
  later(ms: number, only?: (message: InFlightMessage) => boolean): void {
    for (const endMs = this.atMs + ms; this.atMs < endMs; ) {
      this.atMs += Math.min(STEP_MS, endMs - this.atMs)
      this.pass(only)
    }
  }

  /** Returns a node's decisions in the order in which it logged them. */
  decided(node: NodeId): ReadonlyArray<Decision> {
    const { decode } = this.protocol.stateful!.stateMachine!.command
    const entries = this.nodes.logs.get(node)!.flatMap((record) => record.entries)
    return entries.flatMap((entry) => {
      if (entry.kind !== "decided") return []
      return [{ index: entry.index, commands: entry.items.map(({ command }) => decode(command)) }]
    })
  }

  /** Returns all replies, sorted and formatted as "NODE: body" or "NODE: code". */
  answers(): ReadonlyArray<string> {
    return this.nodes.answers()
  }
  /** All replies, in the order in which they were sent. */
  get told(): ReadonlyArray<ClientReply> {
    return this.nodes.replies.map(({ from, reply }) => {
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
    this.nodes.replies.length = 0
  }
  /** Returns the phase messages that a node has sent, in order. */
  sent(node: NodeId): ReadonlyArray<SentMessage> {
    const entries = this.nodes.logs.get(node)!.flatMap((record) => record.entries)
    return entries.flatMap((entry) =>
      entry.kind === "phase" ? [this.sentIn(entry) as SentMessage] : []
    )
  }
  /** Returns the sorted indexes of the calls for which a node has logged a final reply. */
  ended(node: NodeId): ReadonlyArray<number> {
    const entries = this.nodes.logs.get(node)!.flatMap((record) => record.entries)
    return entries
      .flatMap((entry) => (entry.kind === "final" ? [entry.index] : []))
      .sort((one, other) => one - other)
  }
  /** Returns a node's protocol state. */
  state<State>(node: NodeId): State {
    const { entries } = this.nodes.engines.get(node)!.checkpoint()
    const kept = entries.flatMap((entry) => (entry.kind === "state" ? [entry.body] : []))
    return decodeState(kept[0]!) as State
  }
  /** Returns a node's application state. */
  application<State>(node: NodeId): State {
    const { entries } = this.nodes.engines.get(node)!.checkpoint()
    const kept = entries.flatMap((entry) => (entry.kind === "installed" ? [entry.body] : []))
    return (decodeState(kept[0]!) as ReadonlyArray<unknown>)[2] as State
  }
  /** Returns the events that a node has reported to its operator. */
  reports(node: NodeId): ReadonlyArray<string> {
    return this.nodes.outputs.flatMap(({ from, output }) =>
      from === node && output.kind === "report" ? [`${output.type} ${output.detail}`] : []
    )
  }
  /** Returns a node's counters of dropped and rejected inputs, by reason. */
  counts(node: NodeId): { readonly [reason: string]: number } {
    return this.nodes.engines.get(node)!.counters
  }
  /** Returns the number of entries in each of a node's tables. */
  sizes(node: NodeId): { readonly [table: string]: number } {
    return this.nodes.engines.get(node)!.size()
  }
  /** Returns the equivocations that a node has detected: each author and its two messages. */
  evidence(node: NodeId): ReadonlyArray<readonly [author: NodeId, one: unknown, other: unknown]> {
    const { all } = this.nodes.engines.get(node)!.state.equivocations
    return all.map(({ author, method, first, second }) => {
      const { decode } = this.codec(this.nameOf(method)!)
      return [author, decode(first), decode(second)]
    })
  }
  /** Whether any node has halted itself. */
  get hasHalted(): boolean {
    return this.nodes.outputs.some(({ output }) => output.kind === "halt")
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
    if (message.kind !== "phase") return undefined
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
