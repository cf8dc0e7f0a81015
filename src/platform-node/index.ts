/**
 * Runs Quorate clients and nodes on Node.js.
 *
 * - {@link Cluster} runs a protocol as a cluster, whose nodes join and leave by themselves.
 * - {@link NodeGroup} provides the Effect layers that load a group file and supply the network
 *   transport, the data directory, keys and TLS.
 * - {@link runMain} runs a program with graceful shutdown and exit codes.
 * - {@link ConnectRoutes} mounts a service on an application's own Connect router.
 * - {@link ConnectQuorum} calls existing gRPC or Connect servers as a quorum.
 * - {@link Metrics} serves Prometheus metrics and health checks.
 *
 * @packageDocumentation
 */

export { MetricsError } from "../group/errors.ts"
/** Layers for the nodes and clients of a cluster that one operator manages. */
export * as Cluster from "./Cluster.ts"
/** Quorum calls to ordinary gRPC and Connect servers, which need no knowledge of Quorate. */
export * as ConnectQuorum from "./ConnectQuorum.ts"
/** Mounts a service on an application's own Connect router. */
export * as ConnectRoutes from "./ConnectRoutes.ts"
/** An HTTP endpoint for Prometheus metrics and health checks. */
export * as Metrics from "./Metrics.ts"
/** Layers that connect a client or a node to its group, and helpers for keys and discovery. */
export * as NodeGroup from "./NodeGroup.ts"
export { runMain } from "./runMain.ts"
export { saveBackup } from "./saveBackup.ts"
