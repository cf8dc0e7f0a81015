/** Sends traces to an OpenTelemetry collector, as the standard variables of a process say. */
import * as ConfigProvider from "effect/ConfigProvider"
import * as FetchHttpClient from "effect/http/FetchHttpClient"
import * as Layer from "effect/Layer"
import * as OtlpSerialization from "effect/observability/OtlpSerialization"
import * as OtlpTracer from "effect/observability/OtlpTracer"
import { layerSampleRate } from "./Telemetry.ts"

/** Where Effect has no default, or one that would keep a program that stops. */
const DEFAULTS = {
  OTEL_TRACES_EXPORTER: "otlp",
  OTEL_SERVICE_NAME: "quorate",
  OTEL_BSP_EXPORT_TIMEOUT: "500"
}

/** @source https://opentelemetry.io/docs/specs/otel/configuration/sdk-environment-variables */
export const layerOpenTelemetry = (env: NodeJS.ProcessEnv): Layer.Layer<never> => {
  // A client samples a call for all nodes. A sampler at each node would cut traces into pieces.
  const { OTEL_TRACES_SAMPLER: sampler, OTEL_TRACES_SAMPLER_ARG: share, ...others } = env
  const always = sampler?.endsWith("always_on")
    ? 1
    : sampler?.endsWith("always_off")
      ? 0
      : undefined
  const rate = always ?? (share === undefined ? undefined : Number(share))
  const config = ConfigProvider.fromEnv({ env: { ...DEFAULTS, ...(others as typeof DEFAULTS) } })
  const traces = OtlpTracer.layerFromConfig().pipe(
    Layer.provide(
      Layer.mergeAll(
        OtlpSerialization.layerJson,
        FetchHttpClient.layer,
        ConfigProvider.layer(config)
      )
    )
  )
  return rate === undefined ? traces : Layer.merge(traces, layerSampleRate(rate))
}
