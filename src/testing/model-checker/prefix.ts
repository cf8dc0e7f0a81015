/**
 * Simulates the start of an execution, so that a search can begin shortly before a decision. In a
 * composed protocol, a search from the initial state runs out of time long before it reaches one.
 */
import { Prng } from "../../base/prng.ts"
import type { Choice, Prefix } from "./search.ts"
import type { Property, StateSpace } from "./stateSpace.ts"

/** Ends the schedule of a protocol that keeps sending messages without completing a call. */
const STEPS_MAX = 10_000

/**
 * Delivers messages in a random order until a call completes, and then undoes the last `rewind`
 * steps. A timer fires only when no message is in flight, and no faults occur.
 */
export const simulatePrefix = (
  space: StateSpace,
  countCompleted: (...state: Parameters<Property>) => number,
  { seed, rewind }: { readonly seed: number; readonly rewind: number }
): Prefix => {
  const isCompleted: Property = (...state) => (countCompleted(...state) > 0 ? "done" : undefined)
  const random = new Prng(seed)
  const delivered = space.automata.map(() => new Set<number>())
  const steps: Array<{ readonly before: Int32Array; readonly choice: Choice }> = []
  let row = space.initial
  while (steps.length < STEPS_MAX && !space.findViolation(row, "completed", isCompleted)) {
    const messages = delivered.flatMap((seen, part) =>
      space
        .getExpectedEvents(row, part)
        .flatMap((event) => (seen.has(event) ? [] : { part, event }))
    )
    const timers = space.automata.flatMap(({ states }, part) =>
      states[row[part]!]!.timers.map((event) => ({ part, event }))
    )
    const enabled = messages.length > 0 ? messages : timers
    if (enabled.length === 0) break
    const { part, event } = enabled[random.below(enabled.length)]!
    // A message is delivered only once, but a clock can advance several times.
    if (space.events.all[event]!.kind !== "clock") delivered[part]!.add(event)
    steps.push({ before: row, choice: space.toChoice(part, event) })
    row = row.slice()
    space.enter(row, part, space.automata[part]!.next(row[part]!, event), false)
  }
  const length = Math.max(0, steps.length - rewind)
  return {
    row: steps[length]?.before ?? row,
    trace: steps.slice(0, length).map(({ choice }) => choice)
  }
}
