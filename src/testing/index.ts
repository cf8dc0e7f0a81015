/** The entry point `quorate/testing`: tests a protocol in the simulator. */

export { EventLog, type LoggedEvent } from "../observe/eventLog.ts"
export { type RecordedRun, runJson } from "../observe/recordedRun.ts"
export { runPage } from "../observe/runPage.ts"
export * as Attack from "../runtime/node/Attack.ts"
export type { Promises } from "./checkers/Checkers.ts"
export type { CallChoice } from "./client/drawnCalls.ts"
export * as Exhaustive from "./Exhaustive.ts"
export { History, operation } from "./History.ts"
export { contradictionText } from "./history/contradictionText.ts"
export {
  checkLinearizability,
  type Linearizability,
  type SearchLimits
} from "./history/Linearizability.ts"
export type { Applied, Apply, Model } from "./history/Model.ts"
export * as Models from "./history/Models.ts"
export type { Operation, Outcome } from "./history/Operation.ts"
export {
  allAnswered,
  atMostOnce,
  inRealTimeOrder,
  linearizable,
  type Verdict
} from "./history/properties.ts"
export type { Contradiction } from "./history/search.ts"
export { checkSites, Path, placeOf, type Sites, siteOf } from "./network/sites.ts"
export { type Traffic, trafficByKind } from "./network/traffic.ts"
export type { Decorate } from "./node/simNodeOptions.ts"
export { checkRun, type Property } from "./run/checkRun.ts"
export { type CrashPoint, crashAt, crashPoints } from "./run/crashEverywhere.ts"
export { FAULT_KINDS, faultText } from "./run/faults.ts"
export { groupOptions } from "./run/groupFile.ts"
export { recordRun } from "./run/recordRun.ts"
export type { GroupAtFailure, Recovery, RecoveryBound } from "./run/recovery.ts"
export { shrink } from "./run/shrink.ts"
export { simulate } from "./run/simulate.ts"
export type {
  Faults,
  NetworkKind,
  SimulateOptions,
  SimulationParts,
  SimulationRun
} from "./run/simulateOptions.ts"
export * as Simulation from "./Simulation.ts"
export { choicesOf, programsOf } from "./Simulation.ts"
export { EventHash } from "./time/eventHash.ts"
