/**
 * Creates the spans of commands with the OpenTelemetry SDK that the application has registered.
 *
 * A call's span is a child of the caller's active span. The call's request carries that span's
 * context as a W3C `traceparent`, under which the executing replica creates a span of its own.
 * Nothing else is traced, so an idle service emits no spans.
 *
 * `@opentelemetry/api` is an optional dependency, so the exported types must not mention it.
 */
import type * as Api from "@opentelemetry/api"
import { getSpanId, getTraceId, parseTraceparent, VERSION } from "quorate/internal"

type Attributes = { readonly [name: string]: string | number | undefined }

export interface CommandSpan {
  /** The span's context, or "" if its trace is not sampled. */
  readonly traceparent: string
  readonly end: (attributes: Attributes, isError: boolean) => void
}

/** Each method returns `undefined` if the span would not be recorded. */
export interface CommandTracer {
  readonly startCall: (name: string, attributes: Attributes) => CommandSpan | undefined
  /** @param traceparent the context of the call's span. It may come from a faulty client. */
  readonly startExecution: (
    name: string,
    attributes: Attributes,
    traceparent: string
  ) => CommandSpan | undefined
}

/** Resolves with `undefined` if the application has not installed the OpenTelemetry API. */
export const loadTracer = async (): Promise<CommandTracer | undefined> => {
  try {
    return makeTracer(await import("@opentelemetry/api"))
  } catch {
    return undefined
  }
}

const makeTracer = (api: typeof Api): CommandTracer => {
  const { trace, ROOT_CONTEXT, SpanKind, SpanStatusCode, TraceFlags } = api
  const start = (name: string, options: Api.SpanOptions, parent?: Api.Context) => {
    // The tracer is not cached, because the application may register its SDK later.
    const span = trace.getTracer("quorate", VERSION).startSpan(name, options, parent)
    if (!span.isRecording()) return undefined
    const { traceId, spanId, traceFlags } = span.spanContext()
    return {
      traceparent: traceFlags & TraceFlags.SAMPLED ? `00-${traceId}-${spanId}-01` : "",
      end: (attributes, isError) => {
        span.setAttributes(attributes)
        if (isError) span.setStatus({ code: SpanStatusCode.ERROR })
        span.end()
      }
    } satisfies CommandSpan
  }
  return {
    startCall: (name, attributes) => start(name, { kind: SpanKind.CLIENT, attributes }),
    startExecution: (name, attributes, traceparent) => {
      const bytes = parseTraceparent(traceparent)
      if (bytes === undefined) return undefined
      const ids = { traceId: getTraceId(bytes), spanId: getSpanId(bytes) }
      const call = { ...ids, traceFlags: TraceFlags.SAMPLED, isRemote: true }
      const parent = trace.setSpanContext(ROOT_CONTEXT, call)
      return start(name, { kind: SpanKind.SERVER, attributes }, parent)
    }
  }
}
