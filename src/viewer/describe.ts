/** Describes an event and its effects in words, for the side panel. */
import type { LoggedEvent } from "../telemetry/eventLog.ts"
import type { Json } from "../telemetry/json.ts"
import {
  type EventOf,
  formatActorName,
  formatMessageName,
  formatMethod,
  formatMs,
  getInstanceKey,
  toLocalName
} from "./names.ts"
import { findStepEnd } from "./nodeState.ts"
import type { EventIndex, Message } from "./records.ts"
import { formatEventTime, identifyInstance, type Run } from "./run.ts"

export interface Description {
  readonly title: string
  /** Additional details, one per line. */
  readonly facts: ReadonlyArray<string>
  /** The fields of the message. */
  readonly content: Json | undefined
  /** For a request, the event in which the client receives the reply. */
  readonly reply: EventIndex | undefined
}

export const describe = (run: Run, at: EventIndex): Description => {
  const message = run.messageOf.get(at)
  if (message !== undefined) return describeMessage(run, message)
  const event = run.events[at]!
  const facts = "detail" in event ? [event.detail] : []
  const title = `${formatActor(event)}${formatTitle(run, event)}`
  return {
    title,
    facts: [...facts, ...describeEffects(run, at)],
    content: undefined,
    reply: undefined
  }
}

const formatActor = ({ at }: LoggedEvent): string =>
  at === "simulator" ? "" : `${formatActorName(at)} `

const formatTitle = (run: Run, event: LoggedEvent): string => {
  switch (event.kind) {
    case "called":
      return `starts call ${event.call} (${toLocalName(event.method)})`
    case "ended":
      return `completes call ${event.call} (${toLocalName(event.method)}): ${event.code}`
    case "received":
      return `receives ${formatMessageName(event)} from ${formatActorName(event.from)}`
    case "sent":
      return `sends ${formatMessageName(event)} to ${formatActorName(event.to)}`
    case "decided":
      return `decides ${identifyInstance(run, getInstanceKey(event)!)}`
    case "final":
      return (
        `finishes ${identifyInstance(run, getInstanceKey(event)!)}` +
        `${event.code ? `: ${event.code}` : ""}`
      )
    case "timer":
      return `fires timer ${event.name}`
    case "started":
      return "starts"
    case "halted":
      return `halts: ${event.reason}`
    case "report":
      return `reports: ${event.type}`
    case "up":
      return `connects to ${formatActorName(event.peer)}`
    case "down":
      return `disconnects from ${formatActorName(event.peer)}`
    case "fault":
      return `Fault: ${event.type}`
    case "violation":
      return `Violated property: ${event.property}`
    default:
      return event.kind
  }
}

const describeMessage = (run: Run, message: Message): Description => {
  const { events } = run
  const { from, to, sent, arrived } = message
  const event = events[sent] as EventOf<"sent">
  const instance = getInstanceKey(event)
  const delivery = [`sent at ${formatEventTime(run, sent)}`]
  if (arrived === undefined) {
    delivery.push(run.lost.has(message) ? "lost" : "still in flight at the end of the run")
  } else delivery.push(`arrived ${formatMs(events[arrived]!.atMs - event.atMs)} later`)
  const round = event.round ? `, round ${event.round}` : ""
  return {
    title: `${formatMessageName(event)} from ${formatActorName(from)} to ${formatActorName(to)}`,
    facts: [
      delivery.join(", "),
      ...(instance === undefined ? [] : [`belongs to ${identifyInstance(run, instance)}${round}`]),
      ...(event.code === undefined ? [] : [`rejected: ${event.code}`]),
      ...(arrived === undefined ? [] : describeEffects(run, arrived))
    ],
    content: findContent(run, message),
    reply: findReply(run, event, sent)
  }
}

/**
 * Returns a message's content. Most content is recorded on receipt, so for a lost message this
 * function looks for a copy that reached another node.
 */
const findContent = ({ events }: Run, { sent, arrived }: Message): Json | undefined => {
  const event = events[sent] as EventOf<"sent">
  const recorded = event.content ?? (events[arrived ?? sent] as EventOf<"received">).content
  if (recorded !== undefined || event.method === undefined) return recorded
  const name = getInstanceKey(event)
  const deliveredCopy = events.find(
    (other) =>
      other.kind === "received" &&
      other.content !== undefined &&
      other.from === event.at &&
      other.method === event.method &&
      other.round === event.round &&
      other.key === event.key &&
      getInstanceKey(other) === name
  )
  return (deliveredCopy as EventOf<"received"> | undefined)?.content
}

const findReply = (
  { events }: Run,
  request: EventOf<"sent">,
  sent: EventIndex
): EventIndex | undefined => {
  if (request.message !== "request") return undefined
  const name = getInstanceKey(request)
  const found = events.findIndex(
    (event, at) =>
      at > sent &&
      event.kind === "received" &&
      event.message === "reply" &&
      event.at === request.at &&
      event.from === request.to &&
      getInstanceKey(event) === name
  )
  return found < 0 ? undefined : found
}

/** Describes what a participant did in direct response to an event, such as counting a vote. */
const describeEffects = (run: Run, at: EventIndex): ReadonlyArray<string> => {
  const { events } = run
  const place = events[at]!.at
  return events
    .slice(at + 1, findStepEnd(run, at) + 1)
    .flatMap((event) => (event.at === place ? describeEffect(run, event) : []))
}

const describeEffect = (run: Run, event: LoggedEvent): ReadonlyArray<string> => {
  switch (event.kind) {
    case "handled": {
      const directives = event.directives.join(", ") || "wait"
      const name = formatMethod(event)
      if (event.author === undefined) return [`${name} returns ${directives}`]
      return [`counts the ${name} vote from node ${event.author} and returns ${directives}`]
    }
    case "logged":
      return [
        `sends ${formatMethod(event)} in ${identifyInstance(run, getInstanceKey(event) ?? "")}`
      ]
    case "decided":
    case "final":
      return [formatTitle(run, event)]
    case "dropped":
      return [`drops messages (${event.count}): ${event.reason}`]
    case "report":
      return [`reports ${event.type}: ${event.detail}`]
    default:
      return []
  }
}
