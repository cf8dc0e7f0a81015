/** The entry point `quorate/platform-node`: group files, HTTP/2 and processes. */
export { MetricsError } from "../runtime/group/errors.ts"
export { runMain } from "../runtime/runMain.ts"
export { write as writeBackup } from "./Backup.ts"
export * as Benchmark from "./Benchmark.ts"
export * as Metrics from "./Metrics.ts"
export * as NodeGroup from "./NodeGroup.ts"
