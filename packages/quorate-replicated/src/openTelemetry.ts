/**
 * Creates the spans of commands with the OpenTelemetry SDK that the application has registered.
 *
 * A call's span is a child of the caller's active span. The call's request carries that span's
 * context as a W3C `traceparent`, under which the executing replica creates a span of its own.
 * That span is active while the command runs, even if it is not sampled, because loggers read it.
 * Nothing else is traced, so an idle service emits no spans.
 *
 * `@opentelemetry/api` is an optional dependency, so the exported types must not mention it.
 */
import type * as Api from "@opentelemetry/api"
import { VERSION } from "quorate"

type Attributes = { readonly [name: string]: string | number | undefined }

export interface CommandSpan {
  readonly traceparent: string
  /** The span of the OpenTelemetry API. */
  readonly span: unknown
  readonly end: (attributes: Attributes, isError: boolean) => void
}

/** No span is started if the application has no SDK. */
export interface CommandTracer {
  readonly startCall: (name: string, attributes: Attributes) => CommandSpan | undefined
  /** @param traceparent the context of the call's span. It may come from a faulty client. */
  readonly startExecution: (
    name: string,
    attributes: Attributes,
    traceparent: string
  ) => CommandSpan | undefined
  /** Runs a function with only the given span active. */
  readonly runIn: <A>(span: CommandSpan | undefined, run: () => A) => A
}

/** Resolves with `undefined` if the application has not installed the OpenTelemetry API. */
export const loadTracer = async (): Promise<CommandTracer | undefined> => {
  try {
    return makeTracer(await import("@opentelemetry/api"))
  } catch {
    return undefined
  }
}

const TRACEPARENT = /^00-([0-9a-f]{32})-([0-9a-f]{16})-0([01])$/

const makeTracer = (api: typeof Api): CommandTracer => {
  const { context, trace, ROOT_CONTEXT, SpanKind, SpanStatusCode, TraceFlags } = api
  const start = (name: string, options: Api.SpanOptions, parent?: Api.Context) => {
    // The tracer is not cached, because the application may register its SDK later.
    const span = trace.getTracer("quorate", VERSION).startSpan(name, options, parent)
    if (!trace.isSpanContextValid(span.spanContext())) return undefined
    const { traceId, spanId, traceFlags } = span.spanContext()
    return {
      traceparent: `00-${traceId}-${spanId}-0${traceFlags & TraceFlags.SAMPLED}`,
      span,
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
      const [, traceId, spanId, flags] = TRACEPARENT.exec(traceparent) ?? []
      if (traceId === undefined || spanId === undefined) return undefined
      const call = { traceId, spanId, traceFlags: Number(flags), isRemote: true }
      const parent = trace.setSpanContext(ROOT_CONTEXT, call)
      return start(name, { kind: SpanKind.SERVER, attributes }, parent)
    },
    runIn: (it, run) =>
      context.with(it ? trace.setSpan(ROOT_CONTEXT, it.span as Api.Span) : ROOT_CONTEXT, run)
  }
}
