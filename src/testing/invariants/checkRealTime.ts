/**
 * Checks real-time order: if call B is invoked after call A has completed, B must follow A in the
 * lane. Together with the sequential execution in `DecisionChecker`, this shows that the run is
 * linearizable. Reads that use the `read` directive are not checked, because they bypass the log
 * and have no position in it.
 */
import type { LaneKey } from "../../wire/messages/laneKey.ts"
import type { Violation } from "../linearizability/propertyViolation.ts"
import type { CallKey } from "./callKey.ts"

/** The position at which a call's command was decided. */
export interface OrderPosition {
  readonly lane: LaneKey
  readonly index: number
  /** The position in the batch, from 0. */
  readonly offset: number
}

/** A call as its client saw it, in virtual time. */
export interface TimedCall {
  readonly number: number
  readonly key: CallKey | undefined
  readonly calledMs: number
  /** The response time, or `undefined` if the client received no result. */
  readonly completedMs: number | undefined
}

/**
 * Finds a call B that is ordered before a call A, although A had completed when B was invoked.
 * @param positionOf returns the position at which a call executes. If a retry caused the call to be
 * decided several times, this is its first position.
 */
export const findRealTimeViolation = (
  calls: ReadonlyArray<TimedCall>,
  positionOf: (call: CallKey) => OrderPosition | undefined
): Violation | undefined => {
  const ordered = calls.flatMap((call) => {
    const place = call.key === undefined ? undefined : positionOf(call.key)
    return place === undefined
      ? []
      : [{ ...call, place, completedMs: call.completedMs ?? Infinity }]
  })
  const byCompletion = ordered.toSorted((a, b) => a.completedMs - b.completedMs)
  /** For each lane, the call with the highest position among the calls completed so far. */
  const latest = new Map<LaneKey, (typeof ordered)[number]>()
  let next = 0
  for (const call of ordered.toSorted((a, b) => a.calledMs - b.calledMs)) {
    // The comparison is strict, because the order of two events in one millisecond is unknown.
    for (; byCompletion[next] && byCompletion[next]!.completedMs < call.calledMs; next++) {
      const completed = byCompletion[next]!
      const last = latest.get(completed.place.lane)
      if (last === undefined || isBefore(last.place, completed.place)) {
        latest.set(completed.place.lane, completed)
      }
    }
    const last = latest.get(call.place.lane)
    if (last === undefined || !isBefore(call.place, last.place)) continue
    const later =
      `call ${call.number} began at ${call.calledMs} ms ` +
      `and is ordered at ${formatPosition(call.place)}`
    const first = `call ${last.number} had completed at ${last.completedMs} ms`
    const detail = `${later}; ${first}, but is ordered later, at ${formatPosition(last.place)}`
    return { property: "real time", call: call.number, detail }
  }
  return undefined
}

const isBefore = (a: OrderPosition, b: OrderPosition): boolean =>
  a.index < b.index || (a.index === b.index && a.offset < b.offset)

const formatPosition = ({ index, offset }: OrderPosition): string =>
  `index ${index}, position ${offset}`
