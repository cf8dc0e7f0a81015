/**
 * Checks that a history is linearizable: each operation appears to take effect atomically, between
 * its invocation and its response. A history is linearizable exactly if its restriction to each
 * independent object is, so the history is partitioned by key and each part is searched separately.
 *
 * @source M. Herlihy and J. Wing, Linearizability, TOPLAS 1990
 */

import { formatCanonical } from "./formatValue.ts"
import type { Model } from "./model.ts"
import type { Operation } from "./operation.ts"
import { findLinearization, type Violation } from "./search.ts"

/**
 * The result of {@link checkLinearizability}. The kind `"unknown"` means that the search reached
 * one of its limits before it could decide.
 * @inline
 */
type LinearizabilityResult =
  | { readonly kind: "linearizable" }
  | {
      readonly kind: "not-linearizable"
      /** The evidence, which `formatViolation` converts to text. */
      readonly violation: Violation
    }
  | { readonly kind: "unknown" }

/**
 * Bounds on the search of {@link checkLinearizability}, which can take exponential time.
 * @inline
 */
export interface SearchLimits {
  /**
   * The maximum number of search steps per partition of the history. A step takes a few
   * microseconds and about 100 bytes, or more if the model's state is large.
   * @defaultValue 1,000,000
   */
  readonly stepsMax?: number
  /**
   * Stops the search when it returns true, for example at a deadline. It is polled every 1,024
   * steps.
   */
  readonly shouldStop?: () => boolean
}

const STEPS_MAX = 1_000_000
/** The number of steps between two calls of `shouldStop`. */
const STOP_CHECK_INTERVAL = 1_024

/**
 * Checks whether a history is linearizable: whether some sequential order of the operations
 * produces the recorded outputs and preserves the real-time order of operations that did not
 * overlap. In a simulation property, use {@link linearizable}, which returns a {@link Verdict}.
 *
 * @param history the recorded operations, in any order
 * @param model the sequential specification of the object
 * @param limits bounds on the search
 * @throws TypeError if the history contains an operation that the model does not define, that ends
 * before it begins or that has no partition key, or if a value is not plain data
 * @source Herlihy and Wing, Linearizability, TOPLAS 1990; Lowe, Testing for Linearizability, CCPE
 * 2017
 * @example
 * ```ts
 * import { checkLinearizability, formatViolation, type History, Models } from "quorate/testing"
 *
 * declare const history: History
 *
 * const result = checkLinearizability(history.operations, Models.map(), { stepsMax: 10_000_000 })
 * if (result.kind === "not-linearizable") console.error(formatViolation(result.violation))
 * ```
 */
export const checkLinearizability = (
  history: ReadonlyArray<Operation>,
  model: Model,
  limits: SearchLimits = {}
): LinearizabilityResult => {
  const { stepsMax = STEPS_MAX, shouldStop = () => false } = limits
  let result: LinearizabilityResult = { kind: "linearizable" }
  for (const part of partitionByKey(history, model)) {
    let steps = 0
    const found = findLinearization(
      model,
      part,
      () => ++steps > stepsMax || (steps % STOP_CHECK_INTERVAL === 0 && shouldStop())
    )
    if (found === "over") result = { kind: "unknown" }
    else if (found !== "found") return { kind: "not-linearizable", violation: found }
  }
  return result
}

/** Validates the operations and groups them by key. Failed ones had no effect and are omitted. */
const partitionByKey = (
  history: ReadonlyArray<Operation>,
  { operations, partitionKey }: Model
): Iterable<ReadonlyArray<Operation>> => {
  const parts = new Map<string, Array<Operation>>()
  for (const operation of history) {
    const { name, beganMs, endedMs, outcome } = operation
    if (!Object.hasOwn(operations, name)) {
      const known = Object.keys(operations).join(", ")
      throw new TypeError(`unknown operation "${name}": the model defines ${known}`)
    }
    if (!(beganMs <= endedMs)) {
      throw new TypeError(
        `invalid operation "${name}": endedMs ${endedMs} is before beganMs ${beganMs}`
      )
    }
    if (outcome.kind === "failed") continue
    const key = partitionKey === undefined ? "" : formatCanonical(partitionKey(operation))
    if (key === "null")
      throw new TypeError(`missing key: partitionKey returned no value for operation "${name}"`)
    const part = parts.get(key)
    if (part === undefined) parts.set(key, [operation])
    else part.push(operation)
  }
  return parts.values()
}
