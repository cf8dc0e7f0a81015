/**
 * Indexes a recorded run for the trace viewer. The recording is a flat list of events, so this
 * module pairs each send with its receipt and determines which instances belong to each call.
 *
 * Instances, including calls, are identified as `lane/index`.
 */
import type { LoggedEvent, ParticipantId } from "../telemetry/eventLog.ts"
import { formatInstance } from "../telemetry/formatInstance.ts"
import type { Json } from "../telemetry/json.ts"
import type { RecordedRun } from "../telemetry/recordedRun.ts"
import { findLost } from "./lostMessages.ts"
import { type EventOf, formatMs, getInstanceKey, toVoteId } from "./names.ts"
import type { Call, EventIndex, Message } from "./records.ts"

export type Violation = EventOf<"violation"> & {
  readonly index: EventIndex
  readonly failingCall: Call | undefined
  /** The votes that led to the violation, in the form of a call that the diagram can show. */
  readonly cause: Call | undefined
}

export interface Run {
  readonly failure: string | undefined
  /** The number of earlier events that are missing from the recording. */
  readonly missed: number
  /** The origin of the time axis: zero for a simulation, or else the time of the first event. */
  readonly beganMs: number
  /** The events, sorted by time. */
  readonly events: ReadonlyArray<LoggedEvent>
  /** The participants: clients first, then nodes in order of ID. */
  readonly participants: ReadonlyArray<ParticipantId>
  readonly messages: ReadonlyArray<Message>
  readonly lost: ReadonlySet<Message>
  /** The message that an event sends or receives. */
  readonly messageOf: ReadonlyMap<EventIndex, Message>
  readonly calls: ReadonlyArray<Call>
  /** The identifier of each call, by the `session/index` of its requests. */
  readonly callNames: ReadonlyMap<string, string>
  /** The violation that ended a failed simulation. */
  readonly violation: Violation | undefined
  /** What the diagram can be restricted to: each call, and the cause of the violation. */
  readonly selections: ReadonlyArray<Call>
  readonly byzantine: ReadonlySet<ParticipantId>
  /** The full names of the phases, in order of first use. */
  readonly phases: ReadonlyArray<string>
}

/** Distinguishes virtual timestamps, which are smaller, from Unix timestamps, which are larger. */
const VIRTUAL_MS_MAX = 1e11

export const readRun = ({
  failure,
  missed = 0,
  events: recorded
}: Omit<RecordedRun, "title">): Run => {
  const events = recorded.toSorted((a, b) => a.atMs - b.atMs)
  const messages = pairMessages(events)
  const messageOf = new Map<EventIndex, Message>()
  for (const message of messages) {
    messageOf.set(message.sent, message)
    if (message.arrived !== undefined) messageOf.set(message.arrived, message)
  }
  const phases = events.flatMap((event) =>
    "message" in event && event.message === "phase" ? [event.method ?? ""] : []
  )
  const [first] = events
  const { calls, callNames } = findCalls(events)
  const violation = findViolation(events, calls)
  const participants = listActors(events)
  const faults = new Set(events.flatMap((event) => (event.kind === "fault" ? event.detail : [])))
  const byzantine = participants.filter(
    (place) => violation?.byzantine.includes(place) || faults.has(`node ${place} is Byzantine`)
  )
  return {
    failure,
    missed,
    beganMs: first === undefined || first.atMs < VIRTUAL_MS_MAX ? 0 : first.atMs,
    events,
    participants,
    messages,
    lost: findLost(events, messages),
    messageOf,
    calls,
    callNames,
    violation,
    selections: violation?.cause ? [violation.cause, ...calls] : calls,
    byzantine: new Set(byzantine),
    phases: [...new Set(phases)]
  }
}

/** Formats an event's time relative to the start of the run. */
export const formatEventTime = ({ events, beganMs }: Run, at: EventIndex): string =>
  formatMs(events[at]!.atMs - beganMs)

/** Returns the name of the instance's call if it has one, or else its lane and index. */
export const identifyInstance = ({ callNames }: Run, instance: string): string =>
  callNames.get(instance) ?? formatInstance(instance)

const findViolation = (
  events: ReadonlyArray<LoggedEvent>,
  calls: ReadonlyArray<Call>
): Violation | undefined => {
  const index = events.findLastIndex(({ kind }) => kind === "violation")
  const event = events[index]
  if (event?.kind !== "violation") return undefined
  const failingCall = calls.findLast(({ name }) => name === `call ${event.call}`)
  const votes = new Set(event.causes)
  const instances = new Set([...votes].map((vote) => vote.split(" ")[0]!))
  const called = events.findIndex((it) => votes.has(toVoteId(it)))
  const focus = failingCall ?? { client: "", name: "", number: 0, method: "", called, instances }
  for (const instance of focus.instances) instances.add(instance)
  const cause = called < 0 ? undefined : { ...focus, instances, votes }
  return { ...event, index, failingCall, cause }
}

const listActors = (events: ReadonlyArray<LoggedEvent>): ReadonlyArray<ParticipantId> => {
  const all = new Set(events.flatMap(({ at }) => (at === "simulator" ? [] : [at])))
  const nodes = [...all].filter((place) => typeof place === "number")
  const clients = [...all].filter((place) => typeof place === "string")
  return [...clients.sort(), ...nodes.sort((a, b) => a - b)]
}

/**
 * Pairs sends with receipts. A receipt matches the most recent of several identical sends, because
 * a message is retransmitted only when the earlier copy was lost.
 */
const pairMessages = (events: ReadonlyArray<LoggedEvent>): ReadonlyArray<Message> => {
  const messages: Array<Message> = []
  const inFlight = new Map<string, Array<Message>>()
  for (const [at, event] of events.entries()) {
    if (event.kind === "sent") {
      const message: Message = { from: event.at, to: event.to, sent: at }
      const key = toMessageKey(event, event.at, event.to)
      const copies = inFlight.get(key)
      if (copies === undefined) inFlight.set(key, [message])
      else copies.push(message)
      messages.push(message)
    } else if (event.kind === "received") {
      const message = inFlight.get(toMessageKey(event, event.from, event.at))?.pop()
      if (message === undefined) continue
      message.arrived = at
      message.to = event.at
    }
  }
  return messages
}

const toMessageKey = (
  event: EventOf<"sent"> | EventOf<"received">,
  from: ParticipantId,
  to: ParticipantId
): string => {
  const { message, lane = "", index = 0, method = "", round = 0, sequence = 0 } = event
  // A node may not know a client's name, but the session identifies the client anyway.
  const name = (place: ParticipantId): ParticipantId =>
    typeof place === "string" && lane !== "" ? "client" : place
  return [name(from), name(to), message, lane, index, method, round, event.key, sequence].join(" ")
}

const findCalls = (events: ReadonlyArray<LoggedEvent>): Pick<Run, "calls" | "callNames"> => {
  const calls: Array<Call> = []
  const pending = new Set<PendingCall>()
  const byInstance = new Map<string, PendingCall>()
  for (const [at, event] of events.entries()) {
    if (event.kind === "called") {
      const { call: number, method, at: client } = event
      const name = `call ${number}`
      const call: Call = { client, number, name, method, called: at, instances: new Set() }
      calls.push(call)
      pending.add({ call, nodes: new Set() })
    } else if (event.kind === "ended") {
      const ended = [...pending].find(
        ({ call }) => call.client === event.at && call.number === event.call
      )
      if (ended === undefined) continue
      ended.call.ended = at
      pending.delete(ended)
    } else if (event.kind === "sent" && event.message === "request") {
      matchRequestToCall(event, pending, byInstance)
    } else if (event.kind === "received" && event.message === "request") {
      const instance = getInstanceKey(event)!
      if (byInstance.has(instance)) continue
      const { from: client, index: number = 0, method = "" } = event
      const name = formatInstance(instance)
      const call = { client, number, name, method, called: at, instances: new Set([instance]) }
      calls.push(call)
      byInstance.set(instance, { call, nodes: new Set() })
    }
  }
  for (const event of events) {
    if (event.kind !== "received" || event.message !== "phase") continue
    for (const id of findCallIds(event.content)) {
      byInstance.get(id)?.call.instances.add(getInstanceKey(event)!)
    }
  }
  return { calls, callNames: new Map([...byInstance].map(([key, { call }]) => [key, call.name])) }
}

interface PendingCall {
  readonly call: Call
  /** The nodes to which the call's request has been sent. */
  readonly nodes: Set<ParticipantId>
}

/**
 * Assigns a sent request to a pending call. The simulator records which call a request belongs to,
 * but other recordings do not. Clients send their calls to each node in order, so the request then
 * belongs to the oldest pending call of its method that has not yet been sent to its receiver.
 */
const matchRequestToCall = (
  request: EventOf<"sent">,
  pending: ReadonlySet<PendingCall>,
  byInstance: Map<string, PendingCall>
): void => {
  const instance = getInstanceKey(request)!
  const found =
    byInstance.get(instance) ??
    [...pending].find(
      ({ call: { client, method, number }, nodes }) =>
        client === request.at &&
        (request.call === undefined
          ? method === request.method && !nodes.has(request.to)
          : number === request.call)
    )
  if (found === undefined) return
  found.nodes.add(request.to)
  found.call.instances.add(instance)
  byInstance.set(instance, found)
}

/** Finds each `quorate.v1.CallId` in a message. Proposals use them to reference their calls. */
const findCallIds = (content: Json | undefined): ReadonlyArray<string> => {
  if (typeof content !== "object" || content === null) return []
  const { session, index } = content as { readonly session?: Json; readonly index?: Json }
  const here =
    typeof session === "string" && session.startsWith("0x") ? [`${session.slice(2)}/${index}`] : []
  return [...here, ...Object.values(content).flatMap(findCallIds)]
}
