/** Properties of histories, for simulated and recorded ones. */

import { formatCanonical } from "./formatValue.ts"
import { formatOperation, formatViolation } from "./formatViolation.ts"
import { checkLinearizability } from "./linearizability.ts"
import type { Model } from "./model.ts"
import type { Operation } from "./operation.ts"

export type Verdict = { readonly holds: true } | FailedVerdict

export interface FailedVerdict {
  readonly holds: false
  /** The reason; may have several lines. */
  readonly reason: string
  /** True if it may hold later: a simulated run then goes on, for up to a minute of its time. */
  readonly mayHoldLater?: boolean
}

type History = ReadonlyArray<Operation>

export const HOLDS: Verdict = { holds: true }
const makeFailedVerdict = (what: string, ...operations: History): Verdict => ({
  holds: false,
  reason: [what, ...operations.map((one) => `  ${formatOperation(one)}`)].join("\n")
})

/**
 * Some order of the operations explains all answers, and is the order in real time where operations
 * did not overlap. A history that is too long to search does not hold.
 */
export const linearizable = (history: History, model: Model): Verdict => {
  const result = checkLinearizability(history, model)
  if (result.kind === "linearizable") return HOLDS
  if (result.kind === "not-linearizable")
    return { holds: false, reason: `not linearizable\n${formatViolation(result.violation)}` }
  return makeFailedVerdict("linearizable or not: the search was too long. Let clients do less")
}

/** Every operation that began at `sinceMs` or later was answered. */
export const allCompleted = (history: History, sinceMs = 0): Verdict => {
  const open = history.find(({ beganMs, outcome }) => beganMs >= sinceMs && outcome.kind !== "ok")
  return open === undefined ? HOLDS : makeFailedVerdict("this operation has no answer", open)
}

/**
 * No effect happened twice.
 * @param effectOf returns what an answered operation did, for example the ticket that it sold, or
 * `undefined` if it did nothing
 */
export const atMostOnce = (
  history: History,
  effectOf: (operation: Operation<any, any>) => unknown
): Verdict => {
  const seen = new Map<string, Operation>()
  for (const operation of sortCompleted(history)) {
    const effect = effectOf(operation)
    if (effect === undefined) continue
    const text = formatCanonical(effect)
    const first = seen.get(text)
    if (first !== undefined) return makeFailedVerdict(`${text} happened twice`, first, operation)
    seen.set(text, operation)
  }
  return HOLDS
}

/**
 * An operation that began after another was answered does not come before it.
 * @param placeOf returns an operation's place in the order that the service claims, for example a
 * version or the index in a log
 */
export const inRealTimeOrder = (
  history: History,
  placeOf: (operation: Operation<any, any>) => number
): Verdict => {
  const answered = sortCompleted(history)
  const byEnd = answered.toSorted((a, b) => a.endedMs - b.endedMs)
  /** Of those that have ended, the one with the highest place. */
  let last: Operation | undefined
  let next = 0
  for (const operation of answered) {
    for (; byEnd[next] !== undefined && byEnd[next]!.endedMs < operation.beganMs; next++) {
      if (last === undefined || placeOf(byEnd[next]!) > placeOf(last)) last = byEnd[next]
    }
    if (last !== undefined && placeOf(operation) < placeOf(last))
      return makeFailedVerdict("the second operation is placed before the first", last, operation)
  }
  return HOLDS
}

/** In the order in which they began. */
const sortCompleted = (history: History): History =>
  history.filter(({ outcome }) => outcome.kind === "ok").toSorted((a, b) => a.beganMs - b.beganMs)
