/** The registry that a program's nodes, clients and metrics exporters share. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Metrics } from "../../telemetry/registry.ts"

/**
 * The context reference for the registry in which nodes and clients register their metrics. Set it
 * with `Telemetry.layerMetrics`.
 *
 * @defaultValue `undefined`, which disables metrics
 */
export const CurrentMetrics = Context.Reference<Metrics | undefined>("quorate/Telemetry/Metrics", {
  defaultValue: () => undefined
})

/** Effect memoizes this layer, so exporters that are merged side by side share one registry. */
const layerRegistry = /* @__PURE__ */ Layer.effect(
  CurrentMetrics,
  /* @__PURE__ */ Effect.map(CurrentMetrics, (metrics) => metrics ?? new Metrics())
)

/** Creates a layer that enables metrics and starts an exporter for them. */
export const layerExporter = <E, R>(start: (metrics: Metrics) => Effect.Effect<unknown, E, R>) =>
  Layer.effectDiscard(Effect.flatMap(CurrentMetrics, (metrics) => start(metrics!))).pipe(
    Layer.provideMerge(layerRegistry)
  )
