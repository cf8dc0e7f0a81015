import { formatCanonical } from "../linearizability/formatValue.ts"
import type { Operation } from "../linearizability/operation.ts"
import type { HistoryEvent } from "./automaton.ts"

/**
 * Interns client histories as IDs, so that a history occupies one integer of a global state.
 *
 * Swapping two adjacent invocations, or two adjacent responses, does not change which operations
 * precede which. Each sequence of adjacent invocations or responses is therefore sorted by client,
 * so that equivalent histories share an ID.
 */
export class HistoryTable {
  private readonly all: Array<ReadonlyArray<HistoryEvent>> = [[]]
  private readonly ids = new Map<string, number>([["", 0]])
  /** Memoizes `append`, by history ID and then by event. */
  private readonly successors: Array<Map<HistoryEvent, number>> = [new Map()]

  /** Returns the ID of the history that results from appending an event. */
  append(history: number, event: HistoryEvent): number {
    const known = this.successors[history]!.get(event)
    if (known !== undefined) return known
    const next = [...this.all[history]!]
    let at = next.length
    while (at > 0 && canCommute(next[at - 1]!, event)) at--
    next.splice(at, 0, event)
    const id = this.intern(next)
    this.successors[history]!.set(event, id)
    return id
  }

  private intern(events: ReadonlyArray<HistoryEvent>): number {
    const parts = events.map((it) => `${it.client} ${it.operation} ${formatCanonical(it.outcome)}`)
    const key = parts.join("\n")
    const known = this.ids.get(key)
    if (known !== undefined) return known
    this.ids.set(key, this.all.length)
    this.successors.push(new Map())
    return this.all.push(events) - 1
  }

  /** Converts a history to operations, using each event's position as its timestamp. */
  toOperations(history: number): ReadonlyArray<Operation> {
    const events = this.all[history]!
    return events.flatMap((invocation, beganMs) => {
      const { client, operation, name, input, outcome } = invocation
      if (outcome !== undefined) return []
      const isEnd = (it: HistoryEvent): boolean =>
        it.client === client && it.operation === operation && it.outcome !== undefined
      const end = events.findIndex(isEnd)
      const ended = events[end]?.outcome
      return [
        {
          client,
          name,
          input,
          beganMs,
          endedMs: ended === undefined ? Number.POSITIVE_INFINITY : end,
          outcome: ended ?? { kind: "unknown", error: "still pending" }
        }
      ]
    })
  }
}

/** Returns true if both events are of the same kind and must be swapped to sort them by client. */
const canCommute = (before: HistoryEvent, event: HistoryEvent): boolean =>
  (before.outcome === undefined) === (event.outcome === undefined) && before.client > event.client
