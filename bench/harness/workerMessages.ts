/** The messages that the benchmark harness exchanges with its worker processes. */
import type { LoadMeasurement } from "#internal/platform-node"
import type { ClusterSettings, Measurement } from "./types.ts"
import type { ResourceUsage } from "./usage.ts"

export type ToWorker =
  /** Starts node `id`. An `id` of 0 starts the client, or gives a running client new settings. */
  | {
      readonly kind: "begin"
      readonly id: number
      readonly settings: ClusterSettings
      readonly files: ReadonlyArray<readonly [name: string, text: string]>
    }
  | { readonly kind: "usage" }
  /** Starts the CPU profiler or, if `file` is set, stops it and writes the profile there. */
  | { readonly kind: "profile"; readonly file: string | undefined }
  /** Asks the client for the current leader. */
  | { readonly kind: "leader" }
  /** Starts the client's measurement. */
  | { readonly kind: "measure" }

export type FromWorker =
  | { readonly kind: "started"; readonly pid: number }
  /** The node is accepting calls, or the client has finished its warm-up. */
  | { readonly kind: "ready" }
  | ({ readonly kind: "usage" } & ResourceUsage)
  | { readonly kind: "profiled" }
  | { readonly kind: "leader"; readonly id: number }
  | ({ readonly kind: "measured" } & LoadMeasurement & Pick<Measurement, "warm">)
  | { readonly kind: "failed"; readonly reason: string }
