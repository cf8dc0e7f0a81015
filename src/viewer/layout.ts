/**
 * Selects the events to show and assigns their vertical positions, in pixels at zoom 1. Time runs
 * downward, and gaps are clamped so that bursts stay legible and idle periods stay short.
 */
import type { LoggedEvent, ParticipantId } from "../telemetry/eventLog.ts"
import { getInstanceKey, toVoteId } from "./names.ts"
import type { Call, EventIndex, Message } from "./records.ts"
import type { Run } from "./run.ts"

/** The user's choice of events to show. */
export interface Filter {
  /** Restricts the diagram to this call. */
  readonly call?: Call | undefined
  /** The message groups that the diagram hides; see {@link getMessageGroup}. */
  readonly hidden: ReadonlySet<string>
}

export interface Layout {
  /** The y coordinate of each event, or NaN if the event is hidden. */
  readonly ys: Float64Array
  readonly height: number
  /** All nodes, and the clients that have at least one visible event. */
  readonly participants: ReadonlyArray<ParticipantId>
  /** The intervals during which a node was down. */
  readonly pauses: ReadonlyArray<Pause>
  /** The visible messages, in the order in which they were sent. */
  readonly messages: ReadonlyArray<Message>
  /** The events that the user can step through and point at, sorted by y coordinate. */
  readonly stops: ReadonlyArray<EventIndex>
  /** The distinct timestamps on the time axis, sorted by y coordinate. */
  readonly timestamps: ReadonlyArray<{ readonly atMs: number; readonly y: number }>
}

interface Pause {
  readonly participant: ParticipantId
  readonly from: number
  /** `undefined` if the node stayed down until the end of the run. */
  readonly until: number | undefined
}

const TOP = 24
/** The bounds on the gap between consecutive timestamps. Within them, time is drawn to scale. */
const GAP_MIN = 6
const GAP_MAX = 40
const PER_MS = 4
/** The gap between two simultaneous events of the same participant. */
const STEP = 5
/** Separates the violation from the last event before it. */
const VIOLATION_GAP = 12

const MESSAGES: ReadonlySet<string> = new Set(["phase", "request", "oneWay", "cancel", "reply"])

/** Returns a message's group: the full name of its phase, "request", "reply" or "control". */
export const getMessageGroup = (event: LoggedEvent): string | undefined => {
  if (event.kind === "logged") return event.method
  if (event.kind === "up" || event.kind === "down" || event.kind === "dropped") return "control"
  if (event.kind !== "sent" && event.kind !== "received") return undefined
  if (event.message === "phase") return event.method
  if (!MESSAGES.has(event.message)) return "control"
  return event.message === "reply" ? "reply" : "request"
}

export const layOut = (run: Run, filter: Filter): Layout => {
  const { events, messages } = run
  const ys = new Float64Array(events.length).fill(Number.NaN)
  const timestamps: Array<{ readonly atMs: number; readonly y: number }> = []
  const stops: Array<EventIndex> = []
  const taken = new Set<ParticipantId>()
  let y = TOP
  for (const at of selectEvents(events, filter)) {
    const event = events[at]!
    const last = timestamps.at(-1)
    if (last === undefined || event.atMs > last.atMs) {
      const gap = last === undefined ? 0 : (event.atMs - last.atMs) * PER_MS
      y += last === undefined ? 0 : Math.min(GAP_MAX, Math.max(GAP_MIN, gap))
      timestamps.push({ atMs: event.atMs, y })
      taken.clear()
    }
    if (event.kind === "violation") y += VIOLATION_GAP
    if (event.kind !== "sent") {
      if (taken.has(event.at)) {
        y += STEP
        taken.clear()
      }
      taken.add(event.at)
    }
    ys[at] = y
    if (event.kind !== "sent" || run.messageOf.get(at)?.arrived === undefined) stops.push(at)
  }
  const shown = messages.filter(({ sent }) => !Number.isNaN(ys[sent]!))
  const pauses = findPauses(run, stops, ys)
  const active = new Set(stops.map((at) => events[at]!.at))
  const participants = run.participants.filter(
    (place) => typeof place === "number" || active.has(place)
  )
  return {
    ys,
    height: y + TOP + (run.violation === undefined ? 0 : VIOLATION_GAP),
    participants,
    pauses,
    messages: shown,
    stops,
    timestamps
  }
}

const findPauses = (
  { events }: Run,
  stops: ReadonlyArray<EventIndex>,
  ys: Float64Array
): ReadonlyArray<Pause> => {
  const pauses: Array<Pause> = []
  const down = new Map<ParticipantId, number>()
  for (const at of stops) {
    const { kind, at: participant } = events[at]!
    const from = down.get(participant)
    if (kind === "halted" && from === undefined) down.set(participant, ys[at]!)
    if (kind !== "started" || from === undefined) continue
    pauses.push({ participant, from, until: ys[at]! })
    down.delete(participant)
  }
  for (const [participant, from] of down) pauses.push({ participant, from, until: undefined })
  return pauses
}

/** Selects the events to show. For a single call, faults and restarts after it are omitted. */
const selectEvents = (
  events: ReadonlyArray<LoggedEvent>,
  filter: Filter
): ReadonlyArray<EventIndex> => {
  const shown = events.flatMap((event, at) => (isShown(event, filter) ? [at] : []))
  if (filter.call === undefined) return shown
  return shown.slice(0, shown.findLastIndex((at) => !ALWAYS_SHOWN.has(events[at]!.kind)) + 1)
}

/** The events that have no marker. The side panel lists them under the event that caused them. */
const HIDDEN_KINDS: ReadonlySet<string> = new Set(["handled", "hook", "state", "logged", "dropped"])

const isShown = (event: LoggedEvent, { call, hidden }: Filter): boolean => {
  if (HIDDEN_KINDS.has(event.kind)) return false
  const group = getMessageGroup(event)
  if (group !== undefined && hidden.has(group)) return false
  if (call === undefined) return true
  if (event.kind === "violation")
    return call.votes !== undefined || call.name === `call ${event.call}`
  if (call.votes !== undefined && "sequence" in event) return call.votes.has(toVoteId(event))
  if (event.kind === "called" || event.kind === "ended") {
    return event.at === call.client && event.call === call.number
  }
  const instance = getInstanceKey(event)
  if (instance !== undefined) return call.instances.has(instance)
  return ALWAYS_SHOWN.has(event.kind)
}

/** Faults and restarts can affect any call, so the call filter keeps them. */
const ALWAYS_SHOWN: ReadonlySet<string> = new Set(["started", "halted", "fault"])

/** Returns the index of the first entry at or beyond `y`, or the length if there is none. */
export const findLowerBound = <T>(
  entries: ReadonlyArray<T>,
  yOf: (entry: T) => number,
  y: number
): number => {
  let [low, high] = [0, entries.length]
  while (low < high) {
    const middle = (low + high) >> 1
    if (yOf(entries[middle]!) < y) low = middle + 1
    else high = middle
  }
  return low
}
