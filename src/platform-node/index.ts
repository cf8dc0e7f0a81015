/** The entry point `quorate/platform-node`: group files, HTTP/2 and processes. */
export {
  GroupInvalid,
  MetricsFailed,
  ReplicaFailed,
  StoreInvalid
} from "../runtime/group/errors.ts"
export { runMain } from "../runtime/runMain.ts"
export * as Backup from "./Backup.ts"
export * as Load from "./Benchmark.ts"
export * as CommandLine from "./CommandLine.ts"
export { makeConnectCarrier } from "./http2/connectTransport.ts"
export * as Metrics from "./Metrics.ts"
export * as NodeGroup from "./NodeGroup.ts"
