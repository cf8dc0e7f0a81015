/** The entry point `quorate/testing`: tests a protocol in the simulator. */

export * as Attack from "../runtime/server/Attack.ts"
export { EventLog, type LoggedEvent } from "../telemetry/eventLog.ts"
export { type RecordedRun, runJson } from "../telemetry/recordedRun.ts"
export { runPage } from "../telemetry/runPage.ts"
export { History, operation } from "./History.ts"
export type { Promises } from "./invariants/checkers.ts"
export { contradictionText } from "./linearizability/formatViolation.ts"
export {
  checkLinearizability,
  type Linearizability,
  type SearchLimits
} from "./linearizability/linearizability.ts"
export * as Models from "./linearizability/Models.ts"
export type { Applied, Apply, Model } from "./linearizability/model.ts"
export type { Operation, Outcome } from "./linearizability/operation.ts"
export {
  allAnswered,
  atMostOnce,
  inRealTimeOrder,
  linearizable,
  type Verdict
} from "./linearizability/properties.ts"
export type { Contradiction } from "./linearizability/search.ts"
export * as Exhaustive from "./ModelChecker.ts"
export * as Simulation from "./Simulation.ts"
export { choicesOf, programsOf } from "./Simulation.ts"
export type { CallChoice } from "./simulator/client/randomCalls.ts"
export { checkSites, Path, placeOf, type Sites, siteOf } from "./simulator/network/sites.ts"
export { type Traffic, trafficByKind } from "./simulator/network/traffic.ts"
export type { Decorate } from "./simulator/replica/simNodeOptions.ts"
export { checkRun, type Property } from "./simulator/run/checkRun.ts"
export { type CrashPoint, crashAt, crashPoints } from "./simulator/run/crashPoints.ts"
export { FAULT_KINDS, faultText } from "./simulator/run/faults.ts"
export { groupOptions } from "./simulator/run/groupFile.ts"
export { recordRun } from "./simulator/run/recordRun.ts"
export type { GroupAtFailure, Recovery, RecoveryBound } from "./simulator/run/recovery.ts"
export { shrink } from "./simulator/run/shrink.ts"
export { simulate } from "./simulator/run/simulate.ts"
export type {
  Faults,
  NetworkKind,
  SimulateOptions,
  SimulationParts,
  SimulationRun
} from "./simulator/run/simulateOptions.ts"
export { EventHash } from "./simulator/time/eventHash.ts"
