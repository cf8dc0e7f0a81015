/**
 * Searches for a linearization: a sequential order of the operations that respects real time and
 * produces the recorded outputs.
 *
 * The search is depth-first. It extends a prefix with an operation that no remaining operation
 * precedes, and backtracks when the model produces a different output. Two prefixes with the same
 * set of operations and the same model state have the same continuations, so dead ends are memoized
 * by that pair. If no linearization exists, the search reports the dead end that reached furthest
 * into the history.
 *
 * @source J. Wing and C. Gong, Testing and verifying concurrent objects, JPDC 1993 (the search);
 * G. Lowe, Testing for linearizability, CCPE 2017 (no configuration is visited twice)
 */

import { formatCanonical } from "./formatValue.ts"
import type { Model, StepResult } from "./model.ts"
import type { Operation } from "./operation.ts"
import { RemainingOperations } from "./pendingOperations.ts"

/** Evidence that a history is not linearizable. `formatViolation` converts it to text. */
export interface Violation {
  /** The first operation whose output cannot be explained, given the outputs of earlier ones. */
  readonly operation: Operation
  /** A linearization that produces the earlier outputs. */
  readonly order: ReadonlyArray<Operation>
  /** The model's state after `order`. */
  readonly state: unknown
  /** The output that the model returns for `operation` in that state. */
  readonly expected: unknown
}

interface State {
  readonly state: unknown
  /** Computed lazily, because most histories are linearized without backtracking. */
  stateText: string | undefined
}
const getStateText = (entry: State): string => (entry.stateText ??= formatCanonical(entry.state))

/** The depth up to which states are formatted eagerly, to detect a model that mutates them. */
const MUTATION_CHECK_DEPTH = 16

/** A prefix of a linearization, and the operations that can extend it. */
interface Configuration extends State {
  /** The index of the prefix's last operation, or -1 if the prefix is empty. */
  readonly last: number
  readonly candidates: ReadonlyArray<number>
  /** The number of candidates that were tried. */
  tried: number
}

/**
 * @param history the operations of one partition, excluding failed operations
 * @param shouldStop called before each step; if it returns true, the search returns `"over"`
 */
export const findLinearization = (
  model: Model,
  history: ReadonlyArray<Operation>,
  shouldStop: () => boolean
): "found" | "over" | Violation => {
  const operations = history.toSorted((a, b) => a.beganMs - b.beganMs)
  const outputs = operations.map(formatOutput)
  const remaining = new RemainingOperations(operations)
  const deadEnds = new DeadEndCache()
  const path: Array<Configuration> = []
  const enter = (from: State, last: number): void => {
    if (path.length < MUTATION_CHECK_DEPTH) getStateText(from)
    const { state, stateText } = from
    path.push({ state, stateText, last, candidates: remaining.candidates(), tried: 0 })
  }
  enter({ state: model.initial, stateText: undefined }, -1)
  let furthest: Violation | undefined
  while (remaining.completed > 0) {
    const current = path.at(-1)
    if (current === undefined) return furthest!
    const index = current.candidates[current.tried++]
    if (index === undefined) {
      const operation = findFirstCompleted(
        current.candidates.map((candidate) => operations[candidate]!)
      )
      if (furthest === undefined || operation.endedMs > furthest.operation.endedMs) {
        const order = path.slice(1).map(({ last }) => operations[last]!)
        const { output } = apply(model, current, operation)
        furthest = { operation, order, state: current.state, expected: output }
      }
      path.pop()
      deadEnds.add(getStateText(current), remaining.getTakenKey())
      if (current.last >= 0) remaining.putBack(current.last)
      // The search has just failed after appending a read whose output matched. A read changes no
      // state, so if the shorter prefix had any valid continuation, moving the read to the front of
      // that continuation would keep it valid, and the search would have found it. The remaining
      // candidates for the shorter prefix can therefore be skipped.
      if (current.last >= 0 && model.isRead?.(operations[current.last]!) === true)
        path.at(-1)!.tried = Number.POSITIVE_INFINITY
      continue
    }
    if (shouldStop()) return "over"
    const applied = apply(model, current, operations[index]!)
    const recorded = outputs[index]
    if (recorded !== undefined && !matchesOutput(applied, recorded)) continue
    // An operation with an unknown outcome and no effect is equivalent to one that never ran.
    if (recorded === undefined && getStateText(applied) === getStateText(current)) continue
    remaining.take(index)
    if (deadEnds.size > 0 && deadEnds.has(getStateText(applied), remaining.getTakenKey()))
      remaining.putBack(index)
    else enter(applied, index)
  }
  return "found"
}

const apply = (model: Model, from: State, operation: Operation): StepResult & State => {
  const { name, input } = operation
  const applied = model.operations[name]!(from.state, input, operation)
  if (applied.state !== from.state) return { ...applied, stateText: undefined }
  const { stateText } = from
  if (stateText !== undefined && stateText !== formatCanonical(applied.state)) {
    throw new TypeError(`model operation "${name}" mutated its state: return a new state instead`)
  }
  return { ...applied, stateText }
}

/** Returns the canonical output, or `undefined` if the operation did not complete. */
const formatOutput = ({ outcome }: Operation): string | undefined =>
  outcome.kind === "ok" ? formatCanonical(outcome.output) : undefined

const matchesOutput = (applied: StepResult, recorded: string): boolean =>
  !("output" in applied) || formatCanonical(applied.output) === recorded

/** Returns the candidate that completed first. One exists while any completed operation remains. */
const findFirstCompleted = (candidates: ReadonlyArray<Operation>): Operation =>
  candidates
    .filter(({ outcome }) => outcome.kind === "ok")
    .reduce((first, other) => (other.endedMs < first.endedMs ? other : first))

/** The configurations that cannot be extended, keyed by state and set of linearized operations. */
class DeadEndCache {
  private readonly ids = new Map<string, number>()
  private readonly seen = new Set<string>()

  get size(): number {
    return this.seen.size
  }
  add(stateText: string, taken: string): void {
    const id = this.ids.get(stateText) ?? this.ids.size
    this.ids.set(stateText, id)
    this.seen.add(`${id} ${taken}`)
  }
  has(stateText: string, taken: string): boolean {
    const id = this.ids.get(stateText)
    return id !== undefined && this.seen.has(`${id} ${taken}`)
  }
}
