/** The simulator's low-level API, for this repository's tools and tests. */
export { EventLog, type LoggedEvent } from "../telemetry/eventLog.ts"
export { type RecordedRun, serializeRun } from "../telemetry/recordedRun.ts"
export { renderRunPage } from "../telemetry/runPage.ts"
export type { Guarantees } from "./invariants/checkerContext.ts"
export type { CallChoice } from "./invariants/simCall.ts"
export { formatReason, type Violation } from "./linearizability/propertyViolation.ts"
export { recordFailure } from "./report/report.ts"
export { encodeCalls, toNodeProtocols, toPrograms, toSimulateOptions } from "./simulationSetup.ts"
export {
  FAULT_KINDS,
  type Faults,
  STRATEGIES,
  type Strategy,
  TRIGGERED_STRATEGIES
} from "./simulator/adversary/strategies.ts"
export {
  checkSites,
  findSiteIndex,
  getNodeSite,
  makeUplinks,
  type Sites,
  type Uplinks,
  WanPath
} from "./simulator/network/sites.ts"
export { sumTrafficByKind, type Traffic } from "./simulator/network/traffic.ts"
export type { ReplicaDecorator } from "./simulator/replica/simReplicaOptions.ts"
export { type CheckedRun, checkRun, type Property } from "./simulator/run/checkRun.ts"
export { formatCoverage, formatUntested } from "./simulator/run/coverage.ts"
export { type CrashPoint, crashAt, listCrashPoints } from "./simulator/run/crashPoints.ts"
export { loadGroupOptions } from "./simulator/run/groupFile.ts"
export { recordRun } from "./simulator/run/recordRun.ts"
export type { GroupAtFailure, Recovery, RecoveryBound } from "./simulator/run/recovery.ts"
export { shrink } from "./simulator/run/shrink.ts"
export { simulate } from "./simulator/run/simulate.ts"
export type {
  NetworkKind,
  ScriptContext,
  SimulateOptions,
  SimulationRun
} from "./simulator/run/simulateOptions.ts"
export { EventHash } from "./simulator/time/eventHash.ts"
