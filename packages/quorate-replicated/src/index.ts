/**
 * Replicates the state of a Node.js service across several machines, for high availability. The API
 * uses promises, and requires no knowledge of consensus protocols.
 *
 * Define the state and its commands with {@link replicated}, then call `start` on each machine. The
 * replicas run Multi-Paxos, and tolerate the crash of a minority.
 *
 * {@link command} adds input validation, and {@link indexBy} adds secondary indexes.
 *
 * @packageDocumentation
 */

export { type ReadOnly, Table } from "quorate"
export { connect, type ServiceClient } from "./client/connect.ts"
export type { ConnectOptions } from "./client/connectOptions.ts"
export { type CheckedCommand, command } from "./command.ts"
export type { ServiceTypes } from "./commandTypes.ts"
export { OutcomeUnknownError, RejectedError } from "./errors.ts"
export type { ServiceLogger } from "./log.ts"
export { formatMetrics, type MetricsSource, registerMetrics } from "./metrics.ts"
export type { CallOptions } from "./replica.ts"
export {
  type Definition,
  type Replica,
  type ReplicatedService,
  replicated
} from "./replicated.ts"
export type { ReadOptions } from "./signals.ts"
export type { StartOptions } from "./startOptions.ts"
export { type Index, indexBy } from "./state/secondaryIndex.ts"
export { snapshot } from "./state/snapshot.ts"
