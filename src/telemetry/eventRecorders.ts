/** Records the events of nodes and clients in the event log. */
import type { NodeId } from "../base/NodeId.ts"
import type { CallEnd, CallWatch } from "../client/callTypes.ts"
import type { Input } from "../server/types/input.ts"
import type { LogEntry } from "../server/types/logRecord.ts"
import type { Output } from "../server/types/output.ts"
import type { Codec, MethodSpec, ProtocolSpec } from "../server/types/protocol.ts"
import { type LaneKey, laneText } from "../wire/messages/laneKey.ts"
import { type Message, type MethodId, methodId, type Reply } from "../wire/messages/message.ts"
import type { About, EventLog, LoggedEvent, Who } from "./eventLog.ts"
import { type Json, jsonOf } from "./json.ts"
import type { Counts } from "./metrics.ts"

type Happened = LoggedEvent extends infer E
  ? E extends LoggedEvent
    ? Omit<E, "atMs" | "at">
    : never
  : never

interface Parts {
  readonly events: EventLog
  readonly at: Who
  readonly nowMs: () => number
}

/** Records the events of one node or client. */
class Recorder {
  private readonly parts: Parts
  private readonly names = new Map<MethodId, string>()
  private lane: LaneKey = ""
  private text = ""

  constructor(parts: Parts) {
    this.parts = parts
  }

  name(id: MethodId, fullName: string): void {
    this.names.set(id, fullName)
  }

  record(happened: Happened): void {
    const { events: eventLog, at, nowMs } = this.parts
    eventLog.push({ atMs: nowMs(), at, ...happened } as LoggedEvent)
  }

  /** Caches the latest lane's text: the next event mostly has the same lane. */
  at(lane: LaneKey, index: number): { readonly lane: string; readonly index: number } {
    if (lane !== this.lane) {
      this.lane = lane
      this.text = laneText(lane)
    }
    return { lane: this.text, index }
  }

  about(message: Message): About {
    switch (message.kind) {
      case "phase": {
        const { lane, index, method, round, sequence } = message
        return { ...this.at(lane, index), method: this.method(method), round, sequence }
      }
      case "request":
        return { ...this.at(message.session, message.index), method: this.method(message.method) }
      case "cancel":
        return this.at(message.session, message.index)
      case "reply": {
        const { session, index, code } = message
        return { ...this.at(session, index), ...(code && { code }) }
      }
      case "oneWay":
        return { method: this.method(message.method) }
      case "lagging":
        return this.at(message.lane, message.firstUnfinished)
      case "retransmitNamed":
        return this.at(message.lane, message.index)
      case "finished":
        return this.at(message.lane, message.below)
      case "retransmitLane":
        return this.at(message.lane, message.from)
      default:
        return {}
    }
  }

  method(id: MethodId): string {
    return this.names.get(id) ?? `${id}`
  }
}

export class NodeEvents {
  private readonly recorder: Recorder
  /** Names of the latest clients, by route. */
  private readonly clients = new Map<number, string>()
  private readonly methods = new Map<MethodId, MethodSpec>()
  /** Methods of the latest calls, by session and index: a reply does not name its method. */
  private readonly calls = new Map<string, MethodId>()
  /** Reads the state of each protocol whose handlers have run. */
  private readonly states = new Map<string, () => unknown>()
  /** Protocols whose state has changed since it was recorded. */
  private readonly changed = new Set<string>()
  private readonly nameOf: (key: string) => string
  private counted: Counts = {}

  /** @param parts.clientName names a client by its key; default {@link clientName} */
  constructor(
    parts: Parts & {
      readonly protocols: ReadonlyArray<ProtocolSpec>
      readonly clientName?: (key: string) => string
    }
  ) {
    this.recorder = new Recorder(parts)
    this.nameOf = parts.clientName ?? clientName
    for (const { name, methods } of parts.protocols) {
      this.changed.add(name)
      for (const method of methods) {
        this.methods.set(methodId(method.fullName), method)
        this.recorder.name(methodId(method.fullName), method.fullName)
      }
    }
  }

  before(input: Input): void {
    const { recorder: place } = this
    switch (input.kind) {
      case "booted":
        return place.record({ kind: "booted" })
      case "peerUp":
      case "peerDown":
        return place.record({ kind: input.kind === "peerUp" ? "up" : "down", peer: input.peer })
      case "message":
        return this.received(input.from, input.message)
      case "request":
        this.know(input.route, input.client)
        remember(this.calls, callOf(input.request), input.request.method)
        return this.received(this.client(input.route), input.request)
      case "oneWay":
        return this.received(this.client(input.route), input.message)
      case "cancel": {
        const { kind, session, index } = input
        return this.received(this.client(input.route), { kind, session, index })
      }
    }
  }

  after(outputs: ReadonlyArray<Output>, counters: Counts): void {
    for (const output of outputs) {
      if (output.kind === "store") for (const entry of output.record.entries) this.logged(entry)
      else if (output.kind === "report") {
        const { kind, what, detail } = output
        this.recorder.record({ kind, what, detail })
      } else if (output.kind === "halt")
        this.recorder.record({ kind: "halted", reason: output.reason })
    }
    for (const reason in counters) {
      const count = counters[reason]! - (this.counted[reason] ?? 0)
      if (count > 0) this.recorder.record({ kind: "dropped", reason, count })
    }
    this.counted = { ...counters }
    for (const protocol of this.changed) {
      const read = this.states.get(protocol)
      if (read === undefined) continue
      this.changed.delete(protocol)
      const state = read()
      if (state !== undefined)
        this.recorder.record({ kind: "state", protocol, state: jsonOf(state) })
    }
  }

  sent(to: NodeId, message: Message): void {
    this.recorder.record({
      kind: "sent",
      to,
      message: message.kind,
      ...this.recorder.about(message)
    })
  }

  replied(route: number, reply: Reply): void {
    const method = this.methods.get(this.calls.get(callOf(reply)) ?? 0)
    const about = { ...this.recorder.about(reply), ...contentOf(method?.output, reply) }
    this.recorder.record({ kind: "sent", to: this.client(route), message: reply.kind, ...about })
  }

  handled(event: Extract<Happened, { kind: "handled" | "hook" | "timer" }>): void {
    this.recorder.record(event)
  }

  /** A handler of the protocol runs: from now on its state can be read. */
  runs(protocol: string, readState: () => unknown): void {
    this.states.set(protocol, readState)
  }

  evolved(protocol: string): void {
    this.changed.add(protocol)
  }

  at(lane: LaneKey, index: number): About {
    return this.recorder.at(lane, index)
  }

  private received(from: Who, message: Message): void {
    const input = "method" in message ? this.methods.get(message.method)?.input : undefined
    const content = "body" in message ? contentOf(input, message) : {}
    const about = { ...this.recorder.about(message), ...content }
    this.recorder.record({ kind: "received", from, message: message.kind, ...about })
  }

  private logged(entry: LogEntry): void {
    if (entry.kind === "phase")
      this.recorder.record({ kind: "logged", ...this.recorder.about(entry) })
    else if (entry.kind === "decided") {
      this.recorder.record({ kind: "decided", ...this.recorder.at(entry.lane, entry.index) })
    } else if (entry.kind === "final") {
      const { session, index, code } = entry
      this.recorder.record({
        kind: "final",
        ...this.recorder.at(session, index),
        ...(code && { code })
      })
    }
  }

  private know(route: number, client: string | undefined): void {
    if (client === undefined || client === "" || this.clients.has(route)) return
    remember(this.clients, route, this.nameOf(client))
  }

  private client(route: number): string {
    return this.clients.get(route) ?? `route ${route}`
  }
}

const LATEST_MAX = 1024
/** Adds an entry, and removes the oldest one if there are too many. */
const remember = <K, V>(latest: Map<K, V>, key: K, value: V): void => {
  for (const oldest of latest.keys()) {
    if (latest.size < LATEST_MAX) break
    latest.delete(oldest)
  }
  latest.set(key, value)
}

const callOf = ({ session, index }: Pick<Reply, "session" | "index">): string =>
  `${session}/${index}`

/** Decodes a message for the event log. Bytes that are no such message have no content. */
const contentOf = (
  codec: Codec | undefined,
  { body, code }: { readonly body: Uint8Array; readonly code?: unknown }
): { readonly content?: Json } => {
  if (codec === undefined || code !== undefined) return {}
  try {
    return { content: jsonOf(codec.decode(body)) }
  } catch {
    return {}
  }
}

type Called = Parameters<CallWatch["started"]>[1]

/** A client's name in events: the first digits of its key. */
export const clientName = (key: string): string => `client ${key.slice(0, 8)}`

export class ClientEvents implements CallWatch {
  private readonly recorder: Recorder

  constructor(parts: Parts) {
    this.recorder = new Recorder(parts)
  }

  started(call: number, { method: id, name = String(id) }: Called): number {
    this.recorder.name(id, name)
    this.recorder.record({ kind: "called", call, method: name })
    return 0
  }

  ended(call: number, { method: id, name = String(id) }: Called, _: number, code: CallEnd): void {
    this.recorder.record({ kind: "ended", call, method: name, code })
  }

  sent(to: NodeId, message: Message): void {
    this.recorder.record({
      kind: "sent",
      to,
      message: message.kind,
      ...this.recorder.about(message)
    })
  }

  received(from: NodeId, message: Message): void {
    const about = this.recorder.about(message)
    this.recorder.record({ kind: "received", from, message: message.kind, ...about })
  }

  link(kind: "up" | "down", peer: NodeId): void {
    this.recorder.record({ kind, peer })
  }
}
