/** Configures logging and tracing from environment variables. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import { TEXT_LOGGER } from "./operatorLog.ts"

const LOGGERS = new Map<string | undefined, Logger.Logger<unknown, void>>([
  ["json", Logger.consoleJson],
  ["text", TEXT_LOGGER]
])

/**
 * `QUORATE_LOG=json` prints each log line as JSON. `QUORATE_LOG=text` prints plain text.
 * `OTEL_EXPORTER_OTLP_ENDPOINT` enables trace export.
 */
export const layerEnvironment = (env: NodeJS.ProcessEnv): Layer.Layer<never> => {
  const { QUORATE_LOG: log, OTEL_EXPORTER_OTLP_ENDPOINT, OTEL_EXPORTER_OTLP_TRACES_ENDPOINT } = env
  const logger = LOGGERS.get(log)
  if (log && logger === undefined)
    process.emitWarning(`ignoring invalid QUORATE_LOG "${log}": expected json or text`)
  const logs = logger === undefined ? Layer.empty : Logger.layer([logger, Logger.tracerLogger])
  if (!(OTEL_EXPORTER_OTLP_TRACES_ENDPOINT || OTEL_EXPORTER_OTLP_ENDPOINT)) return logs
  // Import the exporter lazily, because it is slow to load and few programs need it.
  const traces = Effect.promise(() => import("./openTelemetry.ts")).pipe(
    Effect.map(({ layerOpenTelemetry }) => layerOpenTelemetry(env)),
    Layer.unwrap
  )
  return Layer.merge(logs, traces)
}

/** Formats a program's fatal error in the configured log format. */
export const formatFatalError = (
  message: string,
  { QUORATE_LOG: log }: NodeJS.ProcessEnv
): string => {
  const timestamp = new Date().toISOString()
  return log === "json" ? JSON.stringify({ message, level: "ERROR", timestamp }) : message
}
