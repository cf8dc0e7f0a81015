/** The entry point `quorate/testing`: tests a protocol in the simulator. */

export * as Attack from "../runtime/server/Attack.ts"
export { History, operation } from "./History.ts"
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
export type { Sites } from "./simulator/network/sites.ts"
export type { RecoveryBound } from "./simulator/run/recovery.ts"
export type { Faults, NetworkKind } from "./simulator/run/simulateOptions.ts"
