/** Safety and liveness properties of histories, whether simulated or recorded from a cluster. */

import { formatCanonical } from "./formatValue.ts"
import { formatOperation, formatViolation } from "./formatViolation.ts"
import { checkLinearizability } from "./linearizability.ts"
import type { Model } from "./model.ts"
import type { Operation } from "./operation.ts"
import { formatReason, type Violation } from "./propertyViolation.ts"

/**
 * The result of checking a property. Return `{ holds: true }` or `{ holds: false, reason }` from a
 * property of your own.
 */
export type Verdict = { readonly holds: true } | FailedVerdict

/** The verdict of a property that does not hold. */
export interface FailedVerdict {
  readonly holds: false
  /** A description of the violation, which may span several lines. */
  readonly reason: string
  /**
   * Marks a liveness property that may still become true. The simulator then continues the run for
   * up to a minute of virtual time before it reports the violation. The model checker reports it
   * only in a state in which all messages from correct nodes have been delivered.
   */
  readonly mayHoldLater?: boolean
  /** @internal What a built-in property has formatted as `reason`. */
  readonly violation?: Violation
}

/**
 * A property of a simulated run or of a model checker's state. All of its verdicts must hold.
 * @inline
 */
export type Property<View> = (view: View) => Verdict | ReadonlyArray<Verdict>

/**
 * Returns the verdicts of a property that do not hold. Tests run without type checks, so anything
 * that is not a verdict counts as a violation.
 */
export const listFailures = <View>(
  property: Property<View>,
  view: View
): ReadonlyArray<FailedVerdict> =>
  [property(view)]
    .flat()
    .flatMap((verdict: { holds?: unknown; reason?: unknown } | undefined): Array<FailedVerdict> => {
      if (verdict?.holds === true) return []
      if (verdict?.holds === false && typeof verdict.reason === "string")
        return [verdict as FailedVerdict]
      const expected = "{ holds: true }, { holds: false, reason } or a list of them"
      const found = formatInvalid(verdict)
      return [{ holds: false, reason: `invalid verdict: expected ${expected}, got ${found}` }]
    })

const formatInvalid = (value: unknown): string => {
  if (typeof value !== "object" || value === null) return String(value)
  return "then" in value
    ? "a promise"
    : `an object with the keys [${Object.keys(value).join(", ")}]`
}

/** @inline */
type History = ReadonlyArray<Operation>

export const HOLDS: Verdict = { holds: true }

export const toVerdict = (violation: Violation): FailedVerdict => ({
  holds: false,
  reason: formatReason(violation),
  violation
})

const makeFailedVerdict = (
  property: Violation["property"],
  summary: string,
  ...operations: History
): Verdict => {
  const detail = [summary, ...operations.map((one) => `  ${formatOperation(one)}`)].join("\n")
  return toVerdict({ property, detail, operation: operations[0] })
}

/**
 * Checks that a history is linearizable: every operation appears to take effect atomically, at some
 * point between its invocation and its response. The verdict is also negative if the search exceeds
 * 1,000,000 steps for one partition; {@link checkLinearizability} accepts a higher limit.
 *
 * @param history the recorded operations, such as `run.operations`
 * @param model the sequential specification of the object
 * @throws TypeError if the history does not match the model, as in {@link checkLinearizability}
 * @source Herlihy and Wing, Linearizability, TOPLAS 1990
 * @example
 * ```ts
 * import type { Effect } from "effect"
 * import type { Protocol } from "quorate"
 * import { linearizable, Models, operation, Simulation } from "quorate/testing"
 * import type { Register } from "./gen/register/v1/register_quorate.ts"
 *
 * declare const RegisterNode: Protocol<Register, never>
 * declare const write: (value: string) => Effect.Effect<void, unknown, Register>
 * declare const read: Effect.Effect<string, unknown, Register>
 *
 * const clients = [operation("write", "a", write("a")), operation("read", null, read)]
 * const test = Simulation.check(RegisterNode, { nodes: 3, clients }, (run) =>
 *   linearizable(run.operations, Models.register(""))
 * )
 * ```
 */
export const linearizable = (history: History, model: Model): Verdict => {
  const result = checkLinearizability(history, model)
  if (result.kind === "linearizable") return HOLDS
  if (result.kind === "not-linearizable") {
    const { operation } = result.violation
    const detail = formatViolation(result.violation)
    return toVerdict({ property: "not linearizable", operation, detail })
  }
  return makeFailedVerdict(
    "test",
    "the linearizability check exceeded its search limit: reduce the number of operations"
  )
}

/**
 * Checks that every operation invoked at or after `sinceMs` succeeded. To check liveness after the
 * faults have ended, pass `run.faultsEndMs`.
 *
 * @param history the recorded operations
 * @param sinceMs a time on the history's clock, in milliseconds; 0 by default
 */
export const allCompleted = (history: History, sinceMs = 0): Verdict => {
  const incomplete = history.find(
    ({ beganMs, outcome }) => beganMs >= sinceMs && outcome.kind !== "ok"
  )
  return incomplete === undefined
    ? HOLDS
    : makeFailedVerdict("liveness", "an operation did not complete successfully", incomplete)
}

/**
 * Checks that no two successful operations had the same effect, such as selling the same ticket.
 *
 * @param history the recorded operations
 * @param effectOf returns plain data that identifies the effect of a successful operation, or
 * `undefined` if the operation had none
 */
export const atMostOnce = (
  history: History,
  effectOf: (operation: Succeeded) => unknown
): Verdict => {
  const seen = new Map<string, Operation>()
  for (const operation of sortCompleted(history)) {
    const effect = effectOf(operation)
    if (effect === undefined) continue
    const text = formatCanonical(effect)
    const first = seen.get(text)
    if (first !== undefined)
      return makeFailedVerdict("at most once", `effect ${text} occurred twice`, first, operation)
    seen.set(text, operation)
  }
  return HOLDS
}

/** @inline */
type Succeeded = Operation<any, any> & { readonly outcome: { readonly kind: "ok" } }

/** Returns the successful operations, sorted by invocation time. */
const sortCompleted = (history: History): ReadonlyArray<Succeeded> =>
  history
    .filter((it): it is Succeeded => it.outcome.kind === "ok")
    .toSorted((a, b) => a.beganMs - b.beganMs)
