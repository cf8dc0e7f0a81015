/** The entry point `quorate/platform-node`: group files, HTTP/2 and processes. */
export {
  GroupConfigError,
  MetricsError,
  ReplicaError,
  StorageError
} from "../runtime/group/errors.ts"
export { runMain } from "../runtime/runMain.ts"
export * as Backup from "./Backup.ts"
export * as Benchmark from "./Benchmark.ts"
export * as CommandLine from "./CommandLine.ts"
export { makeConnectTransport } from "./http2/connectTransport.ts"
export * as Metrics from "./Metrics.ts"
export * as NodeGroup from "./NodeGroup.ts"
