/** The entry point `quorate/testing`: tests a protocol in the simulator. */

export * as Attack from "../runtime/server/Attack.ts"
export { EventLog, type LoggedEvent } from "../telemetry/eventLog.ts"
export { type RecordedRun, serializeRun } from "../telemetry/recordedRun.ts"
export { renderRunPage } from "../telemetry/runPage.ts"
export { History, operation } from "./History.ts"
export type { Guarantees } from "./invariants/checkers.ts"
export { formatViolation } from "./linearizability/formatViolation.ts"
export {
  checkLinearizability,
  type LinearizabilityResult,
  type SearchLimits
} from "./linearizability/linearizability.ts"
export * as Models from "./linearizability/Models.ts"
export type { Model, ModelStep, StepResult } from "./linearizability/model.ts"
export type { Operation, Outcome } from "./linearizability/operation.ts"
export {
  allCompleted,
  atMostOnce,
  inRealTimeOrder,
  linearizable,
  type Verdict
} from "./linearizability/properties.ts"
export type { Violation } from "./linearizability/search.ts"
export * as ModelChecker from "./ModelChecker.ts"
export * as Simulation from "./Simulation.ts"
export { encodeCalls, toPrograms } from "./Simulation.ts"
export type { CallChoice } from "./simulator/client/randomCalls.ts"
export {
  checkSites,
  findSiteIndex,
  getNodeSite,
  type Sites,
  WanPath
} from "./simulator/network/sites.ts"
export { sumTrafficByKind, type Traffic } from "./simulator/network/traffic.ts"
export type { ReplicaDecorator } from "./simulator/replica/simNodeOptions.ts"
export { checkRun, type Property } from "./simulator/run/checkRun.ts"
export { type CrashPoint, crashAt, listCrashPoints } from "./simulator/run/crashPoints.ts"
export { FAULT_KINDS, formatFault } from "./simulator/run/faults.ts"
export { loadGroupOptions } from "./simulator/run/groupFile.ts"
export { recordRun } from "./simulator/run/recordRun.ts"
export type { GroupAtFailure, Recovery, RecoveryBound } from "./simulator/run/recovery.ts"
export { shrink } from "./simulator/run/shrink.ts"
export { simulate } from "./simulator/run/simulate.ts"
export type {
  Faults,
  NetworkKind,
  ScriptContext,
  SimulateOptions,
  SimulationRun
} from "./simulator/run/simulateOptions.ts"
export { EventHash } from "./simulator/time/eventHash.ts"
