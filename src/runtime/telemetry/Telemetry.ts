/** Opt-in event logging, metrics and trace sampling for nodes and clients. */
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { formatDuration, toMillis } from "../../client/effect/duration.ts"
import type { EventLog } from "../../telemetry/eventLog.ts"
import { ClientEventRecorder, formatClientName } from "../../telemetry/eventRecorders.ts"
import { Metrics } from "../../telemetry/registry.ts"
import { EffectMetricCopies } from "./effectMetrics.ts"
import { CurrentMetrics, layerExporter } from "./metricsRegistry.ts"
import { CurrentEventLog, SampleRate } from "./references.ts"

export {
  EventLog,
  type LoggedEvent
} from "../../telemetry/eventLog.ts"
export type { Metric } from "../../telemetry/metrics.ts"
export { serializeRun } from "../../telemetry/recordedRun.ts"
export { CurrentMetrics, Metrics }

/** Records the events of nodes and clients that are built with this layer in `eventLog`. */
export const layerEventLog = (eventLog: EventLog): Layer.Layer<never> =>
  Layer.succeed(CurrentEventLog, {
    log: eventLog,
    recordClient: (key, nowMs) =>
      new ClientEventRecorder({ events: eventLog, at: formatClientName(key), nowMs })
  })

/**
 * Registers the metrics of nodes and clients that are built with this layer in `metrics`, so that
 * you can collect them with `metrics.read()`. To serve a Prometheus endpoint, use
 * `Metrics.layerPrometheus` from `quorate/platform-node` instead.
 */
export const layerMetrics = (metrics: Metrics): Layer.Layer<never> =>
  Layer.succeed(CurrentMetrics, metrics)

/**
 * Copies the metrics of nodes and clients that are built with this layer to Effect's registry,
 * where `Metric.snapshot` and exporters such as `OtlpMetrics` find them. A background fiber makes
 * the copies, so calls do no additional work. A histogram's `min` and `max` are bounds that are
 * derived from its buckets, not observed values.
 *
 * @example
 * ```ts
 * import { Layer } from "effect"
 * import { Telemetry } from "quorate"
 *
 * declare const Server: Layer.Layer<never>
 *
 * export const Observed = Server.pipe(Layer.provide(Telemetry.layerEffectMetrics()))
 * ```
 */
export const layerEffectMetrics = (options?: {
  /**
   * The time between copies, and therefore the maximum age of an exported value. The layer dies
   * with a `RangeError` unless it is positive.
   * @defaultValue 5 seconds
   */
  readonly interval?: Duration.Input
}): Layer.Layer<never> =>
  layerExporter(
    Effect.fnUntraced(function* (metrics) {
      const interval = options?.interval ?? "5 seconds"
      if (!(toMillis(interval) > 0))
        throw new RangeError(`invalid interval ${formatDuration(interval)}: expected more than 0`)
      const copies = new EffectMetricCopies(yield* Effect.context<never>())
      yield* Effect.addFinalizer(() => Effect.sync(() => copies.replace([])))
      yield* Effect.sync(() => copies.replace(metrics.read())).pipe(
        // An application's gauge may throw, which must not stop later copies.
        Effect.catchCause((cause) => Effect.logError("failed to read metrics", cause)),
        Effect.delay(interval),
        Effect.forever,
        Effect.forkScoped({ startImmediately: true })
      )
    })
  )

/**
 * Sets the fraction of calls to trace, from 0 to 1. The default is 0.01. A call within a span
 * inherits that span's sampling decision instead. Tracing also requires a tracer, which an
 * exporter's layer provides.
 */
export const layerSampleRate = (rate: number): Layer.Layer<never> => Layer.succeed(SampleRate, rate)
