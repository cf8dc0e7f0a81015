/**
 * Deterministic simulation testing, model checking and linearizability checking for protocols.
 *
 * - {@link Simulation} runs a protocol under random schedules and faults, in virtual time.
 * - {@link ModelChecker} explores every message interleaving of a small group.
 * - {@link linearizable} checks a history of client operations against a sequential {@link Model}.
 * - {@link Attack} makes a node Byzantine, in a simulation or in a real group.
 *
 * The simulator and the model checker run the production engine and your handlers in one process,
 * and work with any test runner.
 *
 * @packageDocumentation
 */

/**
 * Byzantine behavior for tests and demonstrations: equivocate, or drop, delay and repeat messages.
 */
export * as Attack from "./Attack.ts"
export type { AttackedMessage } from "./attackPorts.ts"
export { History, operation } from "./History.ts"
export { formatViolation } from "./linearizability/formatViolation.ts"
export { checkLinearizability } from "./linearizability/linearizability.ts"
/** Sequential specifications of common objects, for linearizability checking. */
export * as Models from "./linearizability/Models.ts"
export type { Model } from "./linearizability/model.ts"
export type { Operation, Outcome } from "./linearizability/operation.ts"
export {
  allCompleted,
  atMostOnce,
  linearizable,
  type Verdict
} from "./linearizability/properties.ts"
export type { Violation } from "./linearizability/search.ts"
/** An explicit-state model checker that explores every message interleaving of a small group. */
export * as ModelChecker from "./ModelChecker.ts"
/** Deterministic simulation testing and benchmarking of a protocol, in virtual time. */
export * as Simulation from "./Simulation.ts"
