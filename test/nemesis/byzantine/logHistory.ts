/**
 * Checks the history of an append-only log.
 *
 * Every appended value is unique, and every acknowledged append returns its position. The order of
 * the appends is therefore known, so the check needs no search.
 */
import type { Operation } from "quorate/testing"

export interface LogHistory {
  /** The input is the value, and the output is its position. */
  readonly appends: ReadonlyArray<Operation>
  /** The input is the position, and the output is the value, or `undefined` if it was trimmed. */
  readonly reads: ReadonlyArray<Operation>
}

const filterCompleted = (operations: ReadonlyArray<Operation>) =>
  operations.flatMap(({ outcome, ...operation }) =>
    outcome.kind === "ok" ? [{ ...operation, output: outcome.output }] : []
  )

/** Describes the first anomaly in a history, or returns `undefined` if the history is correct. */
export const findLogAnomaly = (history: LogHistory): string | undefined => {
  const appends = filterCompleted(history.appends)
    .map((append) => ({ ...append, value: append.input, position: append.output as number }))
    .sort((a, b) => a.position - b.position)
  const reads = filterCompleted(history.reads)
    .filter(({ output }) => output !== undefined)
    .map(({ input, output }) => ({ value: output, position: input as number }))

  const submitted = new Set(history.appends.map(({ input }) => input))
  const values = new Map<number, unknown>()
  const positions = new Map<unknown, number>()
  for (const { value, position } of [...appends, ...reads]) {
    if (!submitted.has(value)) return `position ${position} holds ${value}, which no client sent`
    const knownValue = values.get(position) ?? value
    if (knownValue !== value) return `position ${position} holds both ${knownValue} and ${value}`
    const knownPosition = positions.get(value) ?? position
    if (knownPosition !== position)
      return `${value} is at both position ${knownPosition} and position ${position}`
    values.set(position, value)
    positions.set(value, position)
  }

  // Check real-time order. Of the appends at earlier positions, `latest` is the one that began
  // last. An append that ended before `latest` began should have received the lower position.
  let latest = appends[0]
  for (const append of appends) {
    if (append.endedMs < latest!.beganMs)
      return `${latest!.value} precedes ${append.value}, which was acknowledged before it was sent`
    if (append.beganMs > latest!.beganMs) latest = append
  }
  return undefined
}
