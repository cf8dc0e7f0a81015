import type { Model } from "../../../src/testing/linearizability/model.ts"
import type { Operation } from "../../../src/testing/linearizability/operation.ts"

/**
 * A brute-force reference for `checkLinearizability`. It tries every permutation of the successful
 * operations, combined with every subset of the operations whose outcome is unknown.
 */
export const checkByBruteForce = (history: ReadonlyArray<Operation>, model: Model): boolean => {
  const answered = history.filter(({ outcome }) => outcome.kind === "ok")
  const unknown = history.filter(({ outcome }) => outcome.kind === "unknown")
  return listSubsets(unknown).some((some) =>
    listPermutations([...answered, ...some]).some(
      (order) => respectsRealTime(order) && explains(order, model)
    )
  )
}

const listSubsets = <T>([first, ...rest]: ReadonlyArray<T>): ReadonlyArray<ReadonlyArray<T>> =>
  first === undefined ? [[]] : listSubsets(rest).flatMap((subset) => [subset, [first, ...subset]])

const listPermutations = <T>(items: ReadonlyArray<T>): ReadonlyArray<ReadonlyArray<T>> =>
  items.length === 0
    ? [[]]
    : items.flatMap((first, at) =>
        listPermutations(items.toSpliced(at, 1)).map((rest) => [first, ...rest])
      )

/** Checks real-time order: no operation is placed after one that began after it had ended. */
const respectsRealTime = (order: ReadonlyArray<Operation>): boolean =>
  order.every(
    ({ outcome, endedMs }, at) =>
      outcome.kind === "unknown" || order.slice(0, at).every(({ beganMs }) => beganMs <= endedMs)
  )

const explains = (order: ReadonlyArray<Operation>, model: Model): boolean => {
  const states = new Map<unknown, unknown>()
  return order.every((operation) => {
    const { name, input, outcome } = operation
    const key = model.partitionKey?.(operation)
    const before = states.has(key) ? states.get(key) : model.initial
    const applied = model.operations[name]!(before, input, operation)
    states.set(key, applied.state)
    if (outcome.kind !== "ok" || !("output" in applied)) return true
    return JSON.stringify(applied.output ?? null) === JSON.stringify(outcome.output ?? null)
  })
}
