/**
 * Translates the activity of nodes and clients into events in the event log.
 *
 * For each engine step, the node calls its recorder's `before` with the input and `after` with the
 * outputs, and calls `sent` or `replied` when a message actually leaves the node. A client's
 * recorder observes the client's calls and messages directly.
 */
import type { NodeId } from "../base/NodeId.ts"
import type { CallObserver, CallStatus } from "../client/callTypes.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { Input } from "../server/engine/types/input.ts"
import type { Output } from "../server/engine/types/output.ts"
import type { Codec, MethodSpec, ProtocolSpec } from "../server/engine/types/protocol.ts"
import { describeRound } from "../server/engine/types/protocol.ts"
import type { WalEntry } from "../server/engine/types/walRecord.ts"
import { formatLane, type LaneKey } from "../wire/messages/laneKey.ts"
import {
  getMethodId,
  isAbandonment,
  type Message,
  type MethodId,
  type Reply
} from "../wire/messages/message.ts"
import type { EventDetails, EventLog, LoggedEvent, ParticipantId } from "./eventLog.ts"
import { type Json, toBoundedJson } from "./json.ts"
import type { Counts } from "./metrics.ts"

type EventBody = LoggedEvent extends infer E
  ? E extends LoggedEvent
    ? Omit<E, "atMs" | "at">
    : never
  : never

interface RecorderOptions {
  readonly events: EventLog
  readonly at: ParticipantId
  readonly nowMs: () => number
}

/** Stamps one participant's events with its ID and the time, and describes its messages. */
class EventRecorder {
  private readonly options: RecorderOptions
  private readonly names = new Map<MethodId, string>()
  private lastLane: LaneKey = ""
  private lastLaneText = ""

  constructor(options: RecorderOptions) {
    this.options = options
  }

  registerMethod(id: MethodId, fullName: string): void {
    this.names.set(id, fullName)
  }

  record(event: EventBody): void {
    const { events: eventLog, at, nowMs } = this.options
    eventLog.push({ atMs: nowMs(), at, ...event } as LoggedEvent)
  }

  /**
   * Formats the position of a protocol instance or a call: its lane or session, and its index.
   * Consecutive events usually concern the same lane, so the last formatted lane is cached.
   */
  getPosition(lane: LaneKey, index: number): { readonly lane: string; readonly index: number } {
    if (lane !== this.lastLane) {
      this.lastLane = lane
      this.lastLaneText = formatLane(lane)
    }
    return { lane: this.lastLaneText, index }
  }

  describe(message: Message): EventDetails {
    switch (message.kind) {
      case "phase": {
        const { lane, index, method, round, sequence } = message
        return {
          ...this.getPosition(lane, index),
          method: isAbandonment(message) ? "abandoned" : this.getMethodName(method),
          round,
          sequence
        }
      }
      case "request":
        return {
          ...this.getPosition(message.session, message.index),
          method: this.getMethodName(message.method)
        }
      case "cancel":
        return this.getPosition(message.session, message.index)
      case "reply": {
        const { session, index, code } = message
        return { ...this.getPosition(session, index), ...(code && { code }) }
      }
      case "oneWay":
        return { method: this.getMethodName(message.method) }
      case "lagging":
        return this.getPosition(message.lane, message.lowWatermark)
      case "retransmitByDigest":
        return this.getPosition(message.lane, message.index)
      case "retransmitLane":
        return this.getPosition(message.lane, message.from)
      default:
        return {}
    }
  }

  getMethodName(id: MethodId): string {
    return this.names.get(id) ?? `${id}`
  }
}

export class ReplicaEventRecorder {
  private readonly recorder: EventRecorder
  /** The names of recent clients, by route. */
  private readonly clients = new Map<number, string>()
  private readonly methods = new Map<MethodId, MethodSpec>()
  /** The method of each recent call. A reply does not name its method, yet decoding needs it. */
  private readonly calls = new Map<string, MethodId>()
  /** A state accessor for each protocol that has run at least one handler. */
  private readonly states = new Map<string, () => unknown>()
  /** The protocols whose state has changed since it was last recorded. */
  private readonly changed = new Set<string>()
  private readonly formatClient: (key: string) => string
  readonly system: QuorumSystem
  private lastCounters: Counts = {}

  /** @param options.clientName derives a client's name from its key ({@link formatClientName}) */
  constructor(
    options: RecorderOptions & {
      readonly protocols: ReadonlyArray<ProtocolSpec>
      readonly system: QuorumSystem
      readonly clientName?: (key: string) => string
    }
  ) {
    this.recorder = new EventRecorder(options)
    this.system = options.system
    this.formatClient = options.clientName ?? formatClientName
    for (const { name, methods } of options.protocols) {
      this.changed.add(name)
      for (const method of methods) {
        this.methods.set(getMethodId(method.fullName), method)
        this.recorder.registerMethod(getMethodId(method.fullName), method.fullName)
      }
    }
  }

  before(input: Input): void {
    const { recorder: events } = this
    switch (input.kind) {
      case "started":
        return events.record({ kind: "started" })
      case "peerUp":
      case "peerDown":
        return events.record({ kind: input.kind === "peerUp" ? "up" : "down", peer: input.peer })
      case "message":
        return this.recordReceived(input.from, input.message)
      case "request":
        this.registerClient(input.route, input.client)
        setBounded(this.calls, toCallKey(input.request), input.request.method)
        return this.recordReceived(this.getClientName(input.route), input.request)
      case "oneWay":
        return this.recordReceived(this.getClientName(input.route), input.message)
      case "cancel": {
        const { kind, session, index } = input
        return this.recordReceived(this.getClientName(input.route), { kind, session, index })
      }
    }
  }

  after(outputs: ReadonlyArray<Output>, counters: Counts): void {
    for (const output of outputs) {
      if (output.kind === "store")
        for (const entry of output.record.entries) this.recordEntry(entry)
      else if (output.kind === "report") {
        const { kind, type, detail } = output
        this.recorder.record({ kind, type, detail })
      } else if (output.kind === "halt")
        this.recorder.record({ kind: "halted", reason: output.reason })
    }
    for (const reason in counters) {
      const count = counters[reason]! - (this.lastCounters[reason] ?? 0)
      if (count > 0) this.recorder.record({ kind: "dropped", reason, count })
    }
    this.lastCounters = { ...counters }
    for (const protocol of this.changed) {
      const read = this.states.get(protocol)
      if (read === undefined) continue
      this.changed.delete(protocol)
      const state = read()
      if (state !== undefined)
        this.recorder.record({ kind: "state", protocol, state: toBoundedJson(state) })
    }
  }

  sent(to: NodeId, message: Message): void {
    this.recorder.record({
      kind: "sent",
      to,
      message: message.kind,
      ...this.describe(message)
    })
  }

  replied(route: number, reply: Reply): void {
    const method = this.methods.get(this.calls.get(toCallKey(reply)) ?? 0)
    const details = { ...this.recorder.describe(reply), ...decodeContent(method?.output, reply) }
    this.recorder.record({
      kind: "sent",
      to: this.getClientName(route),
      message: reply.kind,
      ...details
    })
  }

  private describe(message: Message): EventDetails {
    const details = this.recorder.describe(message)
    if (message.kind !== "phase") return details
    const { nested } = this.methods.get(message.method) ?? {}
    return { ...details, ...describeRound(nested, message, this.system) }
  }

  handled(event: Extract<EventBody, { kind: "handled" | "hook" | "timer" }>): void {
    this.recorder.record(event)
  }

  /** Registers a protocol's state accessor, which is available only once a handler has run. */
  trackState(protocol: string, readState: () => unknown): void {
    this.states.set(protocol, readState)
  }

  markStateChanged(protocol: string): void {
    this.changed.add(protocol)
  }

  getPosition(lane: LaneKey, index: number): EventDetails {
    return this.recorder.getPosition(lane, index)
  }

  private recordReceived(from: ParticipantId, message: Message): void {
    const input = "method" in message ? this.methods.get(message.method)?.input : undefined
    const content = "body" in message ? decodeContent(input, message) : {}
    const details = { ...this.describe(message), ...content }
    this.recorder.record({ kind: "received", from, message: message.kind, ...details })
  }

  private recordEntry(entry: WalEntry): void {
    if (entry.kind === "phase") this.recorder.record({ kind: "logged", ...this.describe(entry) })
    else if (entry.kind === "decided") {
      this.recorder.record({
        kind: "decided",
        ...this.recorder.getPosition(entry.lane, entry.index)
      })
    } else if (entry.kind === "final") {
      const { session, index, code } = entry
      this.recorder.record({
        kind: "final",
        ...this.recorder.getPosition(session, index),
        ...(code && { code })
      })
    }
  }

  private registerClient(route: number, client: string | undefined): void {
    if (client === undefined || client === "" || this.clients.has(route)) return
    setBounded(this.clients, route, this.formatClient(client))
  }

  private getClientName(route: number): string {
    return this.clients.get(route) ?? `route ${route}`
  }
}

const CACHE_ENTRIES_MAX = 1024
/** Adds an entry, after evicting the oldest entry if the cache is full. */
const setBounded = <K, V>(cache: Map<K, V>, key: K, value: V): void => {
  for (const oldest of cache.keys()) {
    if (cache.size < CACHE_ENTRIES_MAX) break
    cache.delete(oldest)
  }
  cache.set(key, value)
}

const toCallKey = ({ session, index }: Pick<Reply, "session" | "index">): string =>
  `${session}/${index}`

/** Decodes a message body for display. Errors and malformed bodies yield no content. */
const decodeContent = (
  codec: Codec | undefined,
  { body, code }: { readonly body: Uint8Array; readonly code?: unknown }
): { readonly content?: Json } => {
  if (codec === undefined || code !== undefined) return {}
  try {
    return { content: toBoundedJson(codec.decode(body)) }
  } catch {
    return {}
  }
}

type CallMethod = Parameters<CallObserver["started"]>[1]

/** Names a client after the first digits of its key. */
export const formatClientName = (key: string): string => `client ${key.slice(0, 8)}`

export class ClientEventRecorder implements CallObserver {
  private readonly recorder: EventRecorder

  constructor(options: RecorderOptions) {
    this.recorder = new EventRecorder(options)
  }

  started(call: number, { method: id, name = String(id) }: CallMethod): number {
    this.recorder.registerMethod(id, name)
    this.recorder.record({ kind: "called", call, method: name })
    return 0
  }

  ended(
    call: number,
    { method: id, name = String(id) }: CallMethod,
    _: number,
    code: CallStatus
  ): void {
    this.recorder.record({ kind: "ended", call, method: name, code })
  }

  sent(to: NodeId, message: Message, call?: number): void {
    this.recorder.record({
      kind: "sent",
      to,
      ...(call !== undefined && { call }),
      message: message.kind,
      ...this.recorder.describe(message)
    })
  }

  received(from: NodeId, message: Message): void {
    const details = this.recorder.describe(message)
    this.recorder.record({ kind: "received", from, message: message.kind, ...details })
  }

  link(kind: "up" | "down", peer: NodeId): void {
    this.recorder.record({ kind, peer })
  }
}
