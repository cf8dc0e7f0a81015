/** Reconstructs a node's votes, protocol state and running status at any point in a run. */
import type { ParticipantId } from "../telemetry/eventLog.ts"
import type { Json } from "../telemetry/json.ts"
import { type EventOf, getInstanceKey } from "./names.ts"
import type { EventIndex } from "./records.ts"
import type { Run } from "./run.ts"

/** The votes of one phase and round for one value. */
export interface Votes {
  readonly phase: string
  readonly round: number
  /** The part of the message that votes must share (`agreeOn`), by default the whole message. */
  readonly value: Json | undefined
  /** The voters, in the order in which their votes were counted. */
  readonly authors: Array<number>
}

export interface ReplicaView {
  readonly running: boolean
  /** The instance that `votes` belong to, which is the one that was most recently active. */
  readonly instance: string | undefined
  readonly votes: ReadonlyArray<Votes>
  /** The state of each protocol, by protocol name. */
  readonly states: ReadonlyMap<string, Json>
  /** The most recent fault anywhere in the run. */
  readonly fault: EventOf<"fault"> | undefined
}

/**
 * Returns the last event of the step that contains `at`. The effects of an input follow it in the
 * event log with the same participant and timestamp.
 */
export const findStepEnd = ({ events }: Run, at: EventIndex): EventIndex => {
  const { at: place, atMs } = events[at]!
  let end = at
  for (let next = at + 1; next < events.length && events[next]!.atMs === atMs; next++) {
    const event = events[next]!
    if (event.at !== place) continue
    if (!EFFECTS.has(event.kind)) break
    end = next
  }
  return end
}
const EFFECTS: ReadonlySet<string> = new Set([
  "handled",
  "logged",
  "decided",
  "final",
  "state",
  "dropped",
  "report"
])

/**
 * Returns a participant's state after the step that contains the event `until`.
 * @param wanted the instances whose votes to include, or `undefined` to include all
 */
export const computeReplicaView = (
  run: Run,
  place: ParticipantId,
  until: EventIndex,
  wanted?: ReadonlySet<string>
): ReplicaView => {
  const last = findStepEnd(run, until)
  const states = new Map<string, Json>()
  const votes = new Map<string, Map<string, Votes>>()
  let [running, instance] = [true, undefined as string | undefined]
  let fault: EventOf<"fault"> | undefined
  for (let at = 0; at <= last; at++) {
    const event = run.events[at]!
    if (event.kind === "fault") fault = event
    if (event.at !== place) continue
    if (event.kind === "state") states.set(event.protocol, event.state)
    else if (event.kind === "started" || event.kind === "halted") {
      running = event.kind === "started"
      votes.clear()
      states.clear()
    }
    const eventInstance = getInstanceKey(event)
    if (eventInstance === undefined || (wanted !== undefined && !wanted.has(eventInstance)))
      continue
    instance = eventInstance
    if (event.kind === "handled" && event.author !== undefined)
      countVote(votes, eventInstance, event)
  }
  const counted = instance === undefined ? undefined : votes.get(instance)
  return { running, instance, votes: [...(counted?.values() ?? [])], states, fault }
}

const countVote = (
  votes: Map<string, Map<string, Votes>>,
  instance: string,
  { author, method: name = "", key: instanceKey, round = 0, value }: EventOf<"handled">
): void => {
  const counted = votes.get(instance) ?? new Map<string, Votes>()
  votes.set(instance, counted)
  const method = instanceKey === undefined ? name : `${name}[${instanceKey}]`
  const key = `${method} ${round} ${JSON.stringify(value)}`
  const matching = counted.get(key)
  if (matching === undefined) counted.set(key, { phase: method, round, value, authors: [author!] })
  else if (!matching.authors.includes(author!)) matching.authors.push(author!)
}
