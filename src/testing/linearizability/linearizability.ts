/**
 * Checks histories for linearizability: each operation took effect at one moment between its
 * beginning and its end.
 *
 * @source M. Herlihy and J. Wing, Linearizability, TOPLAS 1990
 */

import { formatCanonical } from "./formatValue.ts"
import type { Model } from "./model.ts"
import type { Operation } from "./operation.ts"
import { findLinearization, type Violation } from "./search.ts"

export type LinearizabilityResult =
  | { readonly kind: "linearizable" }
  | { readonly kind: "not-linearizable"; readonly violation: Violation }
  /** The search was ended by a limit. */
  | { readonly kind: "unknown" }

export interface SearchLimits {
  /**
   * The most steps of the search for each key; default 1,000,000. A step takes a few microseconds
   * and 100 bytes, and more if the state is large.
   */
  readonly stepsMax?: number
  /** Called now and then. If it returns true, the search ends: a time limit. */
  readonly shouldStop?: () => boolean
}

const STEPS_MAX = 1_000_000
/** The number of steps between two calls of `shouldStop`. */
const STOP_CHECK_INTERVAL = 1_024

/**
 * Checks whether some order of the operations explains all answers, and is the order in real time
 * where operations did not overlap.
 * @throws TypeError if the model lacks an operation of the history, or its data is not plain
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

/** Returns the operations of each key. Failed ones had no effect, and are left out. */
const partitionByKey = (
  history: ReadonlyArray<Operation>,
  { operations, partitionKey }: Model
): Iterable<ReadonlyArray<Operation>> => {
  const parts = new Map<string, Array<Operation>>()
  for (const operation of history) {
    const { name, beganMs, endedMs, outcome } = operation
    if (!Object.hasOwn(operations, name)) {
      const known = Object.keys(operations).join(", ")
      throw new TypeError(`the model has no operation ${name}; it has ${known}`)
    }
    if (!(beganMs <= endedMs)) {
      throw new TypeError(`${name} ends at ${endedMs} ms, before it begins at ${beganMs} ms`)
    }
    if (outcome.kind === "failed") continue
    const key = partitionKey === undefined ? "" : formatCanonical(partitionKey(operation))
    if (key === "null") throw new TypeError(`the input of ${name} has no key`)
    const part = parts.get(key)
    if (part === undefined) parts.set(key, [operation])
    else part.push(operation)
  }
  return parts.values()
}
