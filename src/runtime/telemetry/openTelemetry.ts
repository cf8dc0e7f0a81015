/** Exports traces to an OpenTelemetry collector, configured by the standard `OTEL_*` variables. */
import * as ConfigProvider from "effect/ConfigProvider"
import * as FetchHttpClient from "effect/http/FetchHttpClient"
import * as Layer from "effect/Layer"
import * as OtlpSerialization from "effect/observability/OtlpSerialization"
import * as OtlpTracer from "effect/observability/OtlpTracer"
import { layerSampleRate } from "./Telemetry.ts"

/** Defaults for the variables that have none in Effect, or whose default would delay shutdown. */
const DEFAULTS = {
  OTEL_TRACES_EXPORTER: "otlp",
  OTEL_SERVICE_NAME: "quorate",
  OTEL_BSP_EXPORT_TIMEOUT: "500"
}

/** @source https://opentelemetry.io/docs/specs/otel/configuration/sdk-environment-variables */
export const layerOpenTelemetry = (env: NodeJS.ProcessEnv): Layer.Layer<never> => {
  // The sampler variables are withheld from the exporter and set Quorate's `SampleRate` instead.
  // The client then makes one sampling decision per call, which all nodes follow. If each node
  // decided independently, most traces would lack the spans of some nodes.
  const {
    OTEL_TRACES_SAMPLER: sampler,
    OTEL_TRACES_SAMPLER_ARG: samplerArgument,
    ...exporterEnv
  } = env
  const fixedRate = sampler?.endsWith("always_on")
    ? 1
    : sampler?.endsWith("always_off")
      ? 0
      : undefined
  const rate = fixedRate ?? (samplerArgument === undefined ? undefined : Number(samplerArgument))
  const config = ConfigProvider.fromEnv({
    env: { ...DEFAULTS, ...(exporterEnv as typeof DEFAULTS) }
  })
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
