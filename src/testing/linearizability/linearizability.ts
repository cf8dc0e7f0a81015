/**
 * Checks histories for linearizability: each operation took effect at one moment between its
 * beginning and its end.
 *
 * @source M. Herlihy and J. Wing, Linearizability, TOPLAS 1990
 */

import { plainText } from "./formatValue.ts"
import type { Model } from "./model.ts"
import type { Operation } from "./operation.ts"
import { type Contradiction, searchOrder } from "./search.ts"

export type Linearizability =
  | { readonly kind: "linearizable" }
  | { readonly kind: "not-linearizable"; readonly contradiction: Contradiction }
  /** The search was ended by a limit. */
  | { readonly kind: "unknown" }

export interface SearchLimits {
  /**
   * The most steps of the search for each key; default 1,000,000. A step takes a few microseconds
   * and 100 bytes, and more if the state is large.
   */
  readonly stepsMax?: number
  /** Called now and then. If it returns true, the search ends: a time limit. */
  readonly isOver?: () => boolean
}

const STEPS_MAX = 1_000_000
/** The number of steps between two calls of `isOver`. */
const STEPS_BETWEEN = 1_024

/**
 * Checks whether some order of the operations explains all answers, and is the order in real time
 * where operations did not overlap.
 * @throws TypeError if the model lacks an operation of the history, or its data is not plain
 */
export const checkLinearizability = (
  history: ReadonlyArray<Operation>,
  model: Model,
  limits: SearchLimits = {}
): Linearizability => {
  const { stepsMax = STEPS_MAX, isOver = () => false } = limits
  let result: Linearizability = { kind: "linearizable" }
  for (const part of partsOf(history, model)) {
    let steps = 0
    const found = searchOrder(
      model,
      part,
      () => ++steps > stepsMax || (steps % STEPS_BETWEEN === 0 && isOver())
    )
    if (found === "over") result = { kind: "unknown" }
    else if (found !== "found") return { kind: "not-linearizable", contradiction: found }
  }
  return result
}

/** Returns the operations of each key. Failed ones had no effect, and are left out. */
const partsOf = (
  history: ReadonlyArray<Operation>,
  { operations, keyOf }: Model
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
    const key = keyOf === undefined ? "" : plainText(keyOf(operation))
    if (key === "null") throw new TypeError(`the input of ${name} has no key`)
    const part = parts.get(key)
    if (part === undefined) parts.set(key, [operation])
    else part.push(operation)
  }
  return parts.values()
}
