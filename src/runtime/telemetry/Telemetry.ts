/**
 * Event log, metrics and traces of nodes and clients: all off until a layer of this module, of
 * `quorate/platform-node` or of an exporter turns them on.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Queue from "effect/Queue"
import * as Stream from "effect/Stream"
import type { EventLog, LoggedEvent } from "../../telemetry/eventLog.ts"
import { Metrics } from "../../telemetry/metrics.ts"

export {
  type EventKind,
  EventLog,
  type LoggedEvent,
  type ParticipantId
} from "../../telemetry/eventLog.ts"
export type { Metric } from "../../telemetry/metrics.ts"
export { type RecordedRun, serializeRun } from "../../telemetry/recordedRun.ts"
export { Metrics }

/** The event log of nodes and clients; default: none. */
export const CurrentEventLog = Context.Reference<EventLog | undefined>(
  "quorate/Telemetry/EventLog",
  {
    defaultValue: () => undefined
  }
)

/** Nodes and clients built with this layer record their events in `eventLog`. */
export const layerEventLog = (eventLog: EventLog): Layer.Layer<never> =>
  Layer.succeed(CurrentEventLog, eventLog)

/** The metrics of nodes and clients; default: none. */
export const CurrentMetrics = Context.Reference<Metrics | undefined>("quorate/Telemetry/Metrics", {
  defaultValue: () => undefined
})

/**
 * Nodes and clients built with this layer add their metrics to `metrics`, for `metrics.read()`. For
 * Prometheus use `Metrics.layerPrometheus` of `quorate/platform-node` instead.
 */
export const layerMetrics = (metrics: Metrics): Layer.Layer<never> =>
  Layer.succeed(CurrentMetrics, metrics)

/**
 * The share of calls to trace, 0 to 1; default: 0.01. A call within a span follows that span
 * instead. Traces need a tracer, which an exporter's layer provides.
 */
export const SampleRate = Context.Reference<number>("quorate/Telemetry/SampleRate", {
  defaultValue: () => 0.01
})
export const layerSampleRate = (rate: number): Layer.Layer<never> => Layer.succeed(SampleRate, rate)

/** Events buffered for a slow reader of {@link events}; beyond it the oldest are dropped. */
const WAITING_MAX = 16_384

/** Emits each event from now on. */
export const events = (eventLog: EventLog): Stream.Stream<LoggedEvent> =>
  Stream.callback<LoggedEvent>(
    (queue) =>
      Effect.acquireRelease(
        Effect.sync(() => eventLog.subscribe((event) => Queue.offerUnsafe(queue, event))),
        (stop) => Effect.sync(stop)
      ),
    { bufferSize: WAITING_MAX, strategy: "sliding" }
  )
