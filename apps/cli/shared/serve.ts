/** Helpers for the commands that run a node. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Metrics } from "quorate/platform-node"

/** Serves metrics and health checks if `--metrics` is set. */
export const layerMetrics = (listen: string | undefined) =>
  listen === undefined ? Layer.empty : Metrics.layerPrometheus({ listen })

/** Shuts the process down when a parent that started it with an IPC channel exits. */
export const exitWithParent = Effect.sync(() => {
  process.on("disconnect", () => process.kill(process.pid, "SIGTERM"))
})
