/** Reads a recorded run: pairs the ends of messages, and finds what belongs to each call. */
import type { LoggedEvent, ParticipantId } from "../../src/telemetry/eventLog.ts"
import type { Json } from "../../src/telemetry/json.ts"
import type { RecordedRun } from "../../src/telemetry/recordedRun.ts"
import { findLost } from "./lostMessages.ts"
import { type EventOf, formatMs, getInstanceKey } from "./names.ts"

/** Events are named by their place in `Run.events`. */
export type EventIndex = number

export interface Message {
  readonly from: ParticipantId
  to: ParticipantId
  readonly sent: EventIndex
  /** Absent: it did not arrive. */
  arrived?: EventIndex | undefined
}

/** A client's call. */
export interface Call {
  readonly client: ParticipantId
  /** Its number at the client. If the client recorded nothing: the index in its session. */
  readonly number: number
  readonly method: string
  /** Its beginning at the client, or its first request at a node. */
  readonly called: EventIndex
  ended?: EventIndex
  /** The call at each node, and the instances whose messages name it. */
  readonly instances: Set<string>
}

export interface Run {
  readonly failure: string | undefined
  /** Earlier events that were not recorded. */
  readonly missed: number
  /** Time 0 of the page: that of a simulated run, or else the first event. */
  readonly beganMs: number
  /** By time. */
  readonly events: ReadonlyArray<LoggedEvent>
  /** Clients first, then nodes by id. */
  readonly places: ReadonlyArray<ParticipantId>
  readonly messages: ReadonlyArray<Message>
  readonly lost: ReadonlySet<Message>
  /** The message that an event sends or receives. */
  readonly messageOf: ReadonlyMap<EventIndex, Message>
  readonly calls: ReadonlyArray<Call>
  /** Full names, in order of first use. */
  readonly phases: ReadonlyArray<string>
}

/** Virtual times are below it, and times of day above. */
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
  return {
    failure,
    missed,
    beganMs: first === undefined || first.atMs < VIRTUAL_MS_MAX ? 0 : first.atMs,
    events,
    places: listActors(events),
    messages,
    lost: findLost(events, messages),
    messageOf,
    calls: findCalls(events),
    phases: [...new Set(phases)]
  }
}

/** The time of an event, as the page shows it. */
export const formatEventTime = ({ events, beganMs }: Run, at: EventIndex): string =>
  formatMs(events[at]!.atMs - beganMs)

const listActors = (events: ReadonlyArray<LoggedEvent>): ReadonlyArray<ParticipantId> => {
  const all = new Set(events.flatMap(({ at, kind }) => (kind === "fault" ? [] : [at])))
  const nodes = [...all].filter((place) => typeof place === "number")
  const clients = [...all].filter((place) => typeof place === "string")
  return [...clients.sort(), ...nodes.sort((a, b) => a - b)]
}

/** Of equal messages the last one arrives: a message is sent again when the first one was lost. */
const pairMessages = (events: ReadonlyArray<LoggedEvent>): ReadonlyArray<Message> => {
  const messages: Array<Message> = []
  const open = new Map<string, Array<Message>>()
  for (const [at, event] of events.entries()) {
    if (event.kind === "sent") {
      const message: Message = { from: event.at, to: event.to, sent: at }
      const key = toMessageKey(event, event.at, event.to)
      const equal = open.get(key)
      if (equal === undefined) open.set(key, [message])
      else equal.push(message)
      messages.push(message)
    } else if (event.kind === "received") {
      const message = open.get(toMessageKey(event, event.from, event.at))?.pop()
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
  // A node may not know the name of a client. But a session belongs to one client.
  const name = (place: ParticipantId): ParticipantId =>
    typeof place === "string" && lane !== "" ? "client" : place
  return [name(from), name(to), message, lane, index, method, round, sequence].join(" ")
}

const findCalls = (events: ReadonlyArray<LoggedEvent>): ReadonlyArray<Call> => {
  const calls: Array<Call> = []
  const open = new Set<PendingCall>()
  const byInstance = new Map<string, PendingCall>()
  for (const [at, event] of events.entries()) {
    if (event.kind === "called") {
      const { call: number, method, at: client } = event
      const call: Call = { client, number, method, called: at, instances: new Set() }
      calls.push(call)
      open.add({ call, nodes: new Set() })
    } else if (event.kind === "ended") {
      const ended = [...open].find(
        ({ call }) => call.client === event.at && call.number === event.call
      )
      if (ended === undefined) continue
      ended.call.ended = at
      open.delete(ended)
    } else if (event.kind === "sent" && event.message === "request") {
      matchRequestToCall(event, open, byInstance)
    } else if (event.kind === "received" && event.message === "request") {
      const instance = getInstanceKey(event)!
      if (byInstance.has(instance)) continue
      const { from: client, index: number = 0, method = "" } = event
      const call = { client, number, method, called: at, instances: new Set([instance]) }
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
  return calls
}

interface PendingCall {
  readonly call: Call
  /** Nodes to which a request of the call was sent. */
  readonly nodes: Set<ParticipantId>
}

/**
 * A request does not tell which call of its client it belongs to. Clients send their calls to a
 * node in order, so it is the first one of which this node got no request.
 */
const matchRequestToCall = (
  request: EventOf<"sent">,
  open: ReadonlySet<PendingCall>,
  byInstance: Map<string, PendingCall>
): void => {
  const instance = getInstanceKey(request)!
  const found =
    byInstance.get(instance) ??
    [...open].find(
      ({ call: { client, method }, nodes }) =>
        client === request.at && method === request.method && !nodes.has(request.to)
    )
  if (found === undefined) return
  found.nodes.add(request.to)
  found.call.instances.add(instance)
  byInstance.set(instance, found)
}

/** Finds `quorate.v1.CallId` in a message: a proposal names the calls that it carries. */
const findCallIds = (content: Json | undefined): ReadonlyArray<string> => {
  if (typeof content !== "object" || content === null) return []
  const { session, index } = content as { readonly session?: Json; readonly index?: Json }
  const here =
    typeof session === "string" && session.startsWith("0x") ? [`${session.slice(2)}/${index}`] : []
  return [...here, ...Object.values(content).flatMap(findCallIds)]
}
