/**
 * Checks real time: a call that begins after another was answered must come after it in the lane.
 * With the sequential run of checkDecisions.ts this proves that the application is linearizable.
 * Reads by the directive `read` have no place in a lane, and are not checked.
 */
import type { LaneKey } from "../../wire/messages/laneKey.ts"
import type { CallKey } from "./checkResults.ts"

/** The place at which a call's command is decided. */
export interface Place {
  readonly lane: LaneKey
  readonly index: number
  /** The position in the batch, from 0. */
  readonly at: number
}

/** A call as its client saw it, in virtual time. */
export interface TimedCall {
  readonly number: number
  readonly key: CallKey | undefined
  readonly calledMs: number
  /** `undefined` if the client got no answer. */
  readonly answeredMs: number | undefined
}

/**
 * Finds a call whose place is before that of a call that was answered before it began.
 * @param placeOf the first place of a call, at which the application runs it
 */
export const findLateCall = (
  calls: ReadonlyArray<TimedCall>,
  placeOf: (call: CallKey) => Place | undefined
): string | undefined => {
  const placed = calls.flatMap((call) => {
    const place = call.key === undefined ? undefined : placeOf(call.key)
    return place === undefined ? [] : [{ ...call, place, answeredMs: call.answeredMs ?? Infinity }]
  })
  const byAnswer = placed.toSorted((a, b) => a.answeredMs - b.answeredMs)
  /** The answered call with the last place, by lane. */
  const latest = new Map<LaneKey, (typeof placed)[number]>()
  let next = 0
  for (const call of placed.toSorted((a, b) => a.calledMs - b.calledMs)) {
    // The order of two events in the same millisecond is unknown.
    for (; byAnswer[next] && byAnswer[next]!.answeredMs < call.calledMs; next++) {
      const answered = byAnswer[next]!
      const last = latest.get(answered.place.lane)
      if (last === undefined || before(last.place, answered.place)) {
        latest.set(answered.place.lane, answered)
      }
    }
    const last = latest.get(call.place.lane)
    if (last === undefined || !before(call.place, last.place)) continue
    const later = `call ${call.number} began at ${call.calledMs} ms and is at ${text(call.place)}`
    const first = `call ${last.number} was answered at ${last.answeredMs} ms`
    return `real time: ${later}; ${first}, but is at ${text(last.place)}`
  }
  return undefined
}

const before = (a: Place, b: Place): boolean =>
  a.index < b.index || (a.index === b.index && a.at < b.at)

const text = ({ index, at }: Place): string => `index ${index}, place ${at}`
