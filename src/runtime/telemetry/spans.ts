/**
 * Creates the spans of traced calls through Effect's tracer, so that any exporter can be used.
 *
 * A call is sampled once, where it starts. Each node then adds a server span under the client's
 * span. The server span has a child span for each phase, separately for each consensus instance and
 * round.
 *
 * While the call runs, the node only records events. It creates the phase spans from those events
 * when the server span ends, and links each phase span to the spans of the nodes that voted.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Tracer from "effect/Tracer"
import type { NodeId } from "../../base/NodeId.ts"
import type { OpenCall } from "../../server/engine/calls/openCalls.ts"
import type {
  CallTrace,
  ReplicaSpan,
  TraceEvent,
  TracePort
} from "../../telemetry/replicaTraces.ts"
import { formatLane } from "../../wire/messages/laneKey.ts"
import { encodeTraceContext, getSpanId, getTraceId } from "../../wire/traceContext.ts"
import { SampleRate } from "./references.ts"

const EMPTY = Context.empty()
const wallMs = (): number => TIME_ORIGIN_MS + monotonicClock.now()
/** Cached, because `globalThis.performance` is a slow getter. */
const monotonicClock = globalThis.performance
const TIME_ORIGIN_MS = monotonicClock.timeOrigin
const toNanos = (ms: number): bigint => BigInt(Math.round(ms * 1000)) * 1000n

interface SpanOptions {
  readonly name: string
  readonly kind: Tracer.SpanKind
  readonly parent: Tracer.AnySpan | undefined
  readonly startMs: number
  readonly links?: ReadonlyArray<Tracer.SpanLink>
}

const startSpan = (
  tracer: Tracer.Tracer,
  { name, kind, parent, startMs, links = [] }: SpanOptions
) =>
  tracer.span({
    name,
    kind,
    annotations: EMPTY,
    links: [...links],
    sampled: true,
    parent: Option.fromUndefinedOr(parent),
    root: parent === undefined,
    startTime: toNanos(startMs)
  })

/** A span in another process. Its IDs are converted to strings only when they are read. */
class RemoteSpan implements Tracer.ExternalSpan {
  readonly _tag = "ExternalSpan"
  readonly sampled = true
  readonly annotations = EMPTY
  private readonly context: Uint8Array

  constructor(context: Uint8Array) {
    this.context = context
  }
  get traceId(): string {
    return getTraceId(this.context)
  }
  get spanId(): string {
    return getSpanId(this.context)
  }
}

/**
 * Sets the standard RPC attributes.
 *
 * @source https://opentelemetry.io/docs/specs/semconv/rpc
 */
const setRpcAttributes = (span: Tracer.Span, method: string): void => {
  const slash = method.lastIndexOf("/")
  span.attribute("rpc.system", "quorate")
  span.attribute("rpc.service", method.slice(0, Math.max(0, slash)))
  span.attribute("rpc.method", method.slice(slash + 1))
}

/** Returns the tracer, or `undefined` if it is Effect's default tracer, which exports nothing. */
export const getExportingTracer = (tracer: Tracer.Tracer | undefined): Tracer.Tracer | undefined =>
  tracer === Tracer.nativeTracer ? undefined : tracer

// ------------------------------------------------------------ clients

/** The client's span of a traced call. */
export interface CallSpan {
  readonly context: Uint8Array
  readonly end: (exit: Exit.Exit<unknown, unknown>) => void
}

/** @param parent the parent span, or `undefined` to start a new trace */
export const startCallSpan = (
  tracer: Tracer.Tracer,
  name: string,
  kind: "client" | "server",
  parent: Tracer.AnySpan | undefined
): CallSpan | undefined => {
  const span = startSpan(tracer, { name, kind, parent, startMs: wallMs() })
  const context = encodeTraceContext(span)
  setRpcAttributes(span, name)
  return (
    context && {
      context,
      end: (exit) => span.end(toNanos(wallMs()), exit)
    }
  )
}

/** Starts a span if the caller's span is sampled or, without a parent, at {@link SampleRate}. */
export const traceCall = (fiber: Fiber.Fiber<any, any>, name: string): CallSpan | undefined => {
  const { tracer: current, tracerEnabled, span: parent } = fiber.cache
  const tracer = getExportingTracer(current)
  if (tracer === undefined || !tracerEnabled) return undefined
  const isSampled =
    parent === undefined ? Math.random() < getSampleRate(fiber) : parent.sampled === true
  return isSampled ? startCallSpan(tracer, name, "client", parent) : undefined
}

let cachedRate: { readonly context: object; readonly rate: number } | undefined
/** Caches the last lookup, because consecutive calls usually have the same context. */
const getSampleRate = (fiber: Fiber.Fiber<any, any>): number => {
  const { context } = fiber
  if (cachedRate?.context !== context) cachedRate = { context, rate: fiber.getRef(SampleRate) }
  return cachedRate.rate
}

/** Traces a standard client's call if it has a trace context, and otherwise at `sampleRate`. */
export const traceIncoming = (
  tracer: Tracer.Tracer | undefined,
  sampleRate: number,
  name: string,
  trace: Uint8Array | undefined
): CallSpan | undefined => {
  if (tracer === undefined) return undefined
  if (trace !== undefined) return startCallSpan(tracer, name, "server", new RemoteSpan(trace))
  return Math.random() < sampleRate ? startCallSpan(tracer, name, "server", undefined) : undefined
}

// ------------------------------------------------------------ nodes

export const makeTracePort = (tracer: Tracer.Tracer, node: NodeId): TracePort => ({
  nowMs: wallMs,
  begin: (parent, { method, startMs }) => {
    const remoteParent = new RemoteSpan(parent)
    const span = startSpan(tracer, { name: method, kind: "server", parent: remoteParent, startMs })
    span.attribute("rpc.system", "quorate")
    span.attribute("quorate.node", node)
    return makeReplicaSpan(tracer, span, parent, node)
  }
})

const makeReplicaSpan = (
  tracer: Tracer.Tracer,
  span: Tracer.Span,
  parent: Uint8Array,
  node: NodeId
): ReplicaSpan => ({
  // A custom tracer may use IDs that do not fit the W3C trace context, and so cannot be sent to
  // other nodes. In that case, send the context of this span's parent instead.
  context: () => encodeTraceContext(span) ?? parent,
  withParent: (effect) =>
    Effect.provideService(effect as Effect.Effect<unknown>, Tracer.ParentSpan, span),
  end: (traced) => {
    const { code, endMs, unfinished } = traced
    if (unfinished !== undefined) setUnfinishedAttributes(span, unfinished)
    if (traced.hasPhases) emitPhaseSpans(tracer, span, traced, node)
    span.end(toNanos(endMs), code === undefined ? Exit.void : Exit.fail(code))
  }
})

const setUnfinishedAttributes = (span: Tracer.Span, { phases, effect }: OpenCall): void => {
  const missing = phases.flatMap((it) => (it.missing.length > 0 ? `${it.name}: ${it.missing}` : []))
  if (missing.length > 0) span.attribute("quorate.missing_voters", missing.join("; "))
  if (effect === undefined) return
  span.attribute("quorate.effect.handler", effect.handler)
  span.attribute("quorate.effect.state", effect.state)
  span.attribute("quorate.effect.attempts", effect.attempts)
  if (effect.lastError !== undefined) span.attribute("quorate.effect.error", effect.lastError)
}

const emitPhaseSpans = (
  tracer: Tracer.Tracer,
  span: Tracer.Span,
  traced: CallTrace,
  node: NodeId
): void => {
  const { lane, index, missed, events } = traced
  span.attribute("quorate.instance", `${formatLane(lane)}/${index}`)
  if (missed > 0) span.attribute("quorate.events_dropped", missed)
  for (const { kind, atMs, method } of events) {
    if (method === undefined) span.event(kind, toNanos(atMs))
  }
  for (const messages of groupByPhase(events)) emitPhaseSpan(tracer, span, messages, traced, node)
}

type MessageEvent = TraceEvent & { readonly method: string }

/** Groups the phase messages by phase, instance and round. */
const groupByPhase = (events: CallTrace["events"]): ReadonlyArray<ReadonlyArray<MessageEvent>> => {
  const phases = new Map<string, Array<MessageEvent>>()
  for (const event of events) {
    const { method, lane, index, round } = event
    if (method === undefined) continue
    const key = `${method} ${lane} ${index} ${round} ${event.key}`
    const known = phases.get(key)
    if (known === undefined) phases.set(key, [{ ...event, method }])
    else known.push({ ...event, method })
  }
  return [...phases.values()]
}

/** Emits a span from the phase's first message to the last that arrived during the call. */
const emitPhaseSpan = (
  tracer: Tracer.Tracer,
  parent: Tracer.Span,
  messages: ReadonlyArray<MessageEvent>,
  { endMs: doneMs, code }: CallTrace,
  node: NodeId
): void => {
  const { atMs: startMs, method, round, key, lane = "", index } = messages[0]!
  const links = messages.flatMap(({ trace, from }) =>
    trace === undefined
      ? []
      : [{ span: new RemoteSpan(trace), attributes: { "quorate.from": from } }]
  )
  const span = startSpan(tracer, { name: method, kind: "internal", parent, startMs, links })
  span.attribute("quorate.node", node)
  span.attribute("quorate.round", round)
  span.attribute("quorate.instance", `${formatLane(lane)}/${index}`)
  if (key !== undefined) span.attribute("quorate.key", key)
  span.attribute("quorate.messages", messages.length)
  let endMs = startMs
  for (const { kind, atMs, from } of messages) {
    if (atMs <= doneMs) endMs = atMs
    if (kind === "logged") span.event("logged", toNanos(atMs))
    else span.event("vote", toNanos(atMs), { "quorate.from": from })
  }
  span.end(toNanos(endMs), code === "unfinished" ? Exit.fail(code) : Exit.void)
}
