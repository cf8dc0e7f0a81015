/**
 * Records the events of each traced call at one node until the call ends there. The runtime then
 * converts them to spans. An untraced message costs one comparison and one lookup in a small table.
 *
 * A traced request carries a trace context. The node attaches the context of its own span to the
 * phase messages of the call's instance, so that its peers join the trace. If handling the call
 * creates a message in another instance, as when a leader proposes the call in a log slot, that
 * instance is *linked* to the call and its messages carry the context as well.
 *
 * Callers decide what is traced, and could overload the node by tracing everything. The number of
 * traces, their rate and the events per trace are therefore all bounded.
 */
import type { ErrorCode } from "../base/errorCode.ts"
import type { Limits } from "../base/limits.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { OpenCall } from "../server/engine/calls/openCalls.ts"
import type { EngineStatus } from "../server/engine/status.ts"
import type { Input } from "../server/engine/types/input.ts"
import type { Output } from "../server/engine/types/output.ts"
import {
  describeRound,
  type MethodSpec,
  type ProtocolSpec,
  RELEASED
} from "../server/engine/types/protocol.ts"
import type { WalEntry } from "../server/engine/types/walRecord.ts"
import { isSession, type LaneKey } from "../wire/messages/laneKey.ts"
import {
  getMethodId,
  type MethodId,
  type PeerMessage,
  type PhaseMessage,
  type Reply,
  type Request
} from "../wire/messages/message.ts"
import { isTraced } from "../wire/traceContext.ts"

export interface TraceEvent {
  readonly atMs: number
  readonly kind: "request" | "received" | "logged" | "decided" | "final" | "replied"
  /** The phase of a phase message, as "package.Service/Method". Absent for other events. */
  readonly method?: string
  readonly round?: number
  /** The key of a subprotocol's instance. */
  readonly key?: string
  /** The author of a received message, and the trace context that the message carried. */
  readonly from?: NodeId
  readonly trace?: Uint8Array
  /** The instance of a phase message or decision. */
  readonly lane?: LaneKey
  readonly index?: number
}

/** A span that the I/O layer has started. */
export interface ReplicaSpan {
  /** Returns the context for outgoing phase messages. It is called lazily, and at most once. */
  readonly context: () => Uint8Array
  readonly end: (traced: CallTrace) => void
  /** Makes the Effect that one of the call's handlers returned a child of this span. */
  readonly withParent: (effect: unknown) => unknown
}

export interface TracePort {
  /** The wall clock, with submillisecond precision. */
  readonly nowMs: () => number
  /** @param parent the trace context that arrived with the call */
  readonly begin: (parent: Uint8Array, traced: Pick<CallTrace, "method" | "startMs">) => ReplicaSpan
}

/** The time for which the trace of a finished call still records late messages. */
const LINGER_MS = 250
/** A trace without events ends after this long, or after the second time if its call is open. */
const IDLE_MS = 5_000
const OPEN_IDLE_MS = 30_000
/** The maximum number of instances in other lanes that are attributed to one call. */
const LINKED_INSTANCES_MAX = 16

type InstanceId = Pick<PhaseMessage, "lane" | "index">

/** The events of one call at this node, or of one instance if this node knows of no call for it. */
export class CallTrace {
  readonly lane: LaneKey
  readonly index: number
  readonly startMs: number
  /** The time at which the call ended or, until it ends, the time of its latest event. */
  endMs: number
  /** The method that the client called or, if no request has arrived, the first message's phase. */
  method: string
  /** The events, oldest first. `missed` counts the events that exceeded the limit. */
  readonly events: Array<TraceEvent> = []
  missed = 0
  /** Whether any event is a phase message. */
  hasPhases = false
  ended = false
  /** Whether the call has no phases, and so concerns only this node. */
  isLocal = false
  /** The call's error, or `"unfinished"` if the trace has ended before the call. */
  code: ErrorCode | "unfinished" | undefined
  /** What an unfinished multiparty call is waiting for. */
  unfinished: OpenCall | undefined
  parent: Uint8Array
  span: ReplicaSpan | undefined
  context: Uint8Array | undefined
  /** The instances in other lanes that are attributed to this call. */
  readonly linkedInstances: Array<InstanceId> = []

  constructor({ lane, index }: InstanceId, method: string, parent: Uint8Array, startMs: number) {
    this.lane = lane
    this.index = index
    this.method = method
    this.parent = parent
    this.startMs = startMs
    this.endMs = startMs
  }
}

export class ReplicaTracer {
  /** Set once the engine exists, which is before it receives any traced input. */
  status: Pick<EngineStatus, "getOutcome" | "describeCall"> | undefined
  private readonly limits: Limits
  private readonly system: QuorumSystem
  private readonly port: TracePort
  private readonly methods = new Map<MethodId, MethodSpec>()
  private readonly lanes = new Map<LaneKey, Map<number, CallTrace>>()
  private readonly open = new Set<CallTrace>()
  /** The calls whose handler is running an Effect, by the engine's ID for that Effect. */
  private readonly running = new Map<number, CallTrace>()
  /** The call to which the input that the engine is currently processing belongs. */
  private current: CallTrace | undefined
  /** The rate limiter's state: the current second, and the number of traces started in it. */
  private second = 0
  private startedThisSecond = 0

  constructor(options: {
    readonly limits: Limits
    readonly protocols: ReadonlyArray<ProtocolSpec>
    readonly system: QuorumSystem
    readonly port: TracePort
  }) {
    this.system = options.system
    this.limits = options.limits
    this.port = options.port
    for (const { methods } of options.protocols) {
      for (const method of methods) this.methods.set(getMethodId(method.fullName), method)
    }
  }

  before(input: Input): void {
    this.current = undefined
    switch (input.kind) {
      case "message":
        if (input.message.kind === "phase" && input.message.trace !== undefined) {
          this.handleMessage(input.from, input.message, input.message.trace)
        }
        return
      case "request":
        if (input.request.trace !== undefined)
          this.handleRequest(input.request, input.request.trace)
        return
      case "effectResult":
        this.current = this.running.get(input.token)
        // A released Effect is still running, and its result belongs to the same trace.
        if (input.result !== RELEASED) this.running.delete(input.token)
        return
      case "tick":
        if (this.open.size > 0) this.sweep()
    }
  }

  after(outputs: ReadonlyArray<Output>): void {
    if (this.open.size === 0) return
    for (const output of outputs) {
      if (output.kind === "store")
        for (const entry of output.record.entries) this.handleEntry(entry)
      else if (output.kind === "run") this.handleRun(output)
      else if (output.kind === "interrupt") this.running.delete(output.token)
    }
  }

  /** Attaches the call's trace context to an outgoing phase message. */
  sent(message: PeerMessage): PeerMessage {
    if (this.open.size === 0 || message.kind !== "phase") return message
    const traced = this.findTrace(message)
    if (traced === undefined) return message
    return { ...message, trace: (traced.context ??= this.getSpan(traced).context()) }
  }

  replied({ session: lane, index, tentative, code }: Reply): void {
    // The call proceeds after the notice `epoch_closing`.
    if (this.open.size === 0 || tentative !== undefined || code === "epoch_closing") return
    const traced = this.findTrace({ lane, index })
    if (traced === undefined) return
    this.end(traced, "replied", code)
    // A call without phases has no late messages.
    if (!traced.hasPhases) this.finishTrace(traced)
  }

  effect(token: number, effect: unknown): unknown {
    const traced = this.running.get(token)
    return traced === undefined ? effect : this.getSpan(traced).withParent(effect)
  }

  /** Ends all spans when the node shuts down. */
  close(): void {
    for (const traced of this.open) this.finishTrace(traced)
  }

  /** A retry starts on a timer, so an Effect need not belong to the call of the current input. */
  private handleRun({
    token,
    about: { lane, index } = {}
  }: Extract<Output, { kind: "run" }>): void {
    const isCall = lane !== undefined && index !== undefined && isSession(lane)
    const traced = isCall ? this.findTrace({ lane, index }) : this.current
    if (traced !== undefined) this.running.set(token, traced)
  }

  private handleRequest({ session: lane, index, method: id }: Request, parent: Uint8Array): void {
    const { fullName: method, call } = this.methods.get(id) ?? {}
    if (method === undefined) return
    const traced = this.findTrace({ lane, index }) ?? this.begin({ lane, index }, method, parent)
    if (traced === undefined) return
    if (traced.span === undefined) {
      traced.parent = parent
      traced.method = method
    }
    traced.isLocal = call !== "multiparty"
    this.addEvent(traced, { kind: "request" })
    this.current = traced
  }

  private handleMessage(from: NodeId, message: PhaseMessage, trace: Uint8Array): void {
    const method = this.methods.get(message.method)?.fullName
    if (method === undefined) return
    const traced = this.findTrace(message) ?? this.begin(message, method, trace)
    if (traced === undefined) return
    const { author = from } = message
    this.addEvent(traced, {
      kind: "received",
      from: author,
      trace,
      method,
      ...this.locate(message)
    })
    if (isSession(message.lane)) this.current = traced
  }

  private locate(message: PhaseMessage) {
    const { lane, index, method } = message
    const { nested } = this.methods.get(method)!
    return { lane, index, ...describeRound(nested, message, this.system) }
  }

  private handleEntry(entry: WalEntry): void {
    if (entry.kind === "phase") this.handlePhaseEntry(entry)
    else if (entry.kind === "final") {
      const traced = this.findTrace({ lane: entry.session, index: entry.index })
      if (traced !== undefined) this.end(traced, "final", entry.code)
    } else if (entry.kind === "decided") {
      const { lane, index } = entry
      const traced = this.findTrace(entry)
      if (traced?.lane === lane) this.end(traced, "decided", undefined)
      else if (traced !== undefined) this.addEvent(traced, { kind: "decided", lane, index })
    }
  }

  private handlePhaseEntry(message: PhaseMessage): void {
    const traced = this.findTrace(message) ?? this.adopt(message)
    const method = this.methods.get(message.method)?.fullName
    if (traced === undefined || method === undefined) return
    this.addEvent(traced, { kind: "logged", method, ...this.locate(message) })
  }

  /** Links an instance to the current call, whose handler has just created a message in it. */
  private adopt({ lane, index }: PhaseMessage): CallTrace | undefined {
    const traced = this.current
    if (traced === undefined || traced.linkedInstances.length >= LINKED_INSTANCES_MAX)
      return undefined
    traced.linkedInstances.push({ lane, index })
    this.set({ lane, index }, traced)
    return traced
  }

  /**
   * Marks a call as ended. This can happen twice: when the final reply is logged, and again when
   * the reply is sent. The later time becomes the end of the span.
   */
  private end(
    traced: CallTrace,
    kind: "final" | "decided" | "replied",
    code: ErrorCode | undefined
  ): void {
    traced.endMs = this.addEvent(traced, { kind })
    traced.ended = true
    traced.code = code
  }

  private findTrace({ lane, index }: InstanceId): CallTrace | undefined {
    return this.lanes.get(lane)?.get(index)
  }

  private set({ lane, index }: InstanceId, traced: CallTrace): void {
    const known = this.lanes.get(lane)
    if (known === undefined) this.lanes.set(lane, new Map([[index, traced]]))
    else known.set(index, traced)
  }

  /** Starts a trace, unless the caller did not sample it or a tracing limit has been reached. */
  private begin(instance: InstanceId, method: string, parent: Uint8Array): CallTrace | undefined {
    const atMs = this.port.nowMs()
    const second = Math.floor(atMs / 1000)
    if (second !== this.second) this.startedThisSecond = 0
    this.second = second
    const { tracesMax, tracesPerSecondMax } = this.limits
    if (this.open.size >= tracesMax || this.startedThisSecond >= tracesPerSecondMax)
      return undefined
    if (!isTraced(parent)) return undefined
    this.startedThisSecond++
    const traced = new CallTrace(instance, method, parent, atMs)
    this.open.add(traced)
    this.set(instance, traced)
    return traced
  }

  private getSpan(traced: CallTrace): ReplicaSpan {
    return (traced.span ??= this.port.begin(traced.parent, traced))
  }

  private addEvent(traced: CallTrace, event: Omit<TraceEvent, "atMs">): number {
    const atMs = this.port.nowMs()
    if (!traced.ended) traced.endMs = atMs
    if (event.method !== undefined) traced.hasPhases = true
    if (traced.events.length < this.limits.traceEventsMax) traced.events.push({ atMs, ...event })
    else traced.missed++
    return atMs
  }

  private sweep(): void {
    const nowMs = this.port.nowMs()
    for (const traced of this.open) {
      const idleMs = this.getOutcome(traced) === "open" ? OPEN_IDLE_MS : IDLE_MS
      if (traced.endMs + (traced.ended ? LINGER_MS : idleMs) < nowMs) this.finishTrace(traced)
    }
  }

  /** Asks the engine about a call whose end the trace has not seen. */
  private getOutcome({ ended, lane: session, index, isLocal }: CallTrace) {
    if (ended || !isSession(session)) return undefined
    return this.status?.getOutcome({ session, index }, isLocal)
  }

  private finishTrace(traced: CallTrace): void {
    const outcome = this.getOutcome(traced)
    if (outcome === "open") {
      const { lane: session, index, isLocal } = traced
      traced.code = "unfinished"
      traced.endMs = this.port.nowMs()
      traced.unfinished = isLocal ? undefined : this.status!.describeCall({ session, index })
    } else if (outcome !== undefined) traced.code = outcome.code
    this.open.delete(traced)
    for (const { lane, index } of [traced, ...traced.linkedInstances]) {
      const indexes = this.lanes.get(lane)
      indexes?.delete(index)
      if (indexes?.size === 0) this.lanes.delete(lane)
    }
    this.getSpan(traced).end(traced)
  }
}
