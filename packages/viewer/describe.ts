/** Tells people what an event is, and what it led to. */
import type { LoggedEvent } from "../../src/telemetry/eventLog.ts"
import type { Json } from "../../src/telemetry/json.ts"
import {
  type EventOf,
  formatActorName,
  formatInstance,
  formatMessageName,
  formatMs,
  getInstanceKey,
  toLocalName
} from "./names.ts"
import { findStepEnd } from "./nodeState.ts"
import { type EventIndex, formatEventTime, type Message, type Run } from "./run.ts"

export interface Description {
  readonly title: string
  /** Further facts, one a line. */
  readonly facts: ReadonlyArray<string>
  /** The fields of the message. */
  readonly content: Json | undefined
  /** The reply to a request, at the client. */
  readonly answer: EventIndex | undefined
}

export const describe = (run: Run, at: EventIndex): Description => {
  const message = run.messageOf.get(at)
  if (message !== undefined) return describeMessage(run, message)
  const event = run.events[at]!
  const facts = "detail" in event ? [event.detail] : []
  const title = `${formatActor(event)}${formatTitle(event)}`
  return {
    title,
    facts: [...facts, ...describeEffects(run, at)],
    content: undefined,
    answer: undefined
  }
}

const formatActor = ({ at, kind }: LoggedEvent): string =>
  kind === "fault" ? "" : `${formatActorName(at)} `

const formatTitle = (event: LoggedEvent): string => {
  switch (event.kind) {
    case "called":
      return `makes call ${event.call}, ${toLocalName(event.method)}`
    case "ended":
      return `ends call ${event.call}, ${toLocalName(event.method)}: ${event.code}`
    case "received":
      return `receives ${formatMessageName(event)} of ${formatActorName(event.from)}`
    case "sent":
      return `sends ${formatMessageName(event)} to ${formatActorName(event.to)}`
    case "decided":
      return `decides ${formatInstance(getInstanceKey(event)!)}`
    case "final":
      return (
        `finishes ${formatInstance(getInstanceKey(event)!)}` +
        `${event.code ? `: ${event.code}` : ""}`
      )
    case "timer":
      return `runs its timer ${event.name}`
    case "started":
      return "starts"
    case "halted":
      return `stops: ${event.reason}`
    case "report":
      return `reports: ${event.type}`
    case "up":
      return `has a link to ${formatActorName(event.peer)}`
    case "down":
      return `has no link to ${formatActorName(event.peer)} any more`
    case "fault":
      return `Fault: ${event.type}`
    default:
      return event.kind
  }
}

const describeMessage = (run: Run, message: Message): Description => {
  const { events } = run
  const { from, to, sent, arrived } = message
  const event = events[sent] as EventOf<"sent">
  const instance = getInstanceKey(event)
  const way = [`sent at ${formatEventTime(run, sent)}`]
  if (arrived === undefined) {
    way.push(run.lost.has(message) ? "lost" : "not there yet when the run ended")
  } else way.push(`arrived ${formatMs(events[arrived]!.atMs - event.atMs)} later`)
  const round = event.round ? `, round ${event.round}` : ""
  return {
    title: `${formatMessageName(event)} from ${formatActorName(from)} to ${formatActorName(to)}`,
    facts: [
      way.join(", "),
      ...(instance === undefined ? [] : [`instance ${formatInstance(instance)}${round}`]),
      ...(event.code === undefined ? [] : [`refused: ${event.code}`]),
      ...(arrived === undefined ? [] : describeEffects(run, arrived))
    ],
    content: findContent(run, message),
    answer: findReply(run, event, sent)
  }
}

/** A lost message has no recorded content, but the same message may have reached another node. */
const findContent = ({ events }: Run, { sent, arrived }: Message): Json | undefined => {
  const event = events[sent] as EventOf<"sent">
  const own = event.content ?? (events[arrived ?? sent] as EventOf<"received">).content
  if (own !== undefined || event.method === undefined) return own
  const name = getInstanceKey(event)
  const same = events.find(
    (other) =>
      other.kind === "received" &&
      other.content !== undefined &&
      other.from === event.at &&
      other.method === event.method &&
      other.round === event.round &&
      getInstanceKey(other) === name
  )
  return (same as EventOf<"received"> | undefined)?.content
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

/** What the step of an event did, at the same place. */
const describeEffects = (run: Run, at: EventIndex): ReadonlyArray<string> => {
  const { events } = run
  const place = events[at]!.at
  return events
    .slice(at + 1, findStepEnd(run, at) + 1)
    .flatMap((event) => (event.at === place ? describeEffect(event) : []))
}

const describeEffect = (event: LoggedEvent): ReadonlyArray<string> => {
  switch (event.kind) {
    case "handled": {
      const did = event.directives.join(", ") || "wait"
      const name = toLocalName(event.method ?? "")
      if (event.author === undefined) return [`${name} returns ${did}`]
      return [`counts the ${name} of node ${event.author}, returns ${did}`]
    }
    case "logged":
      return [
        `sends ${toLocalName(event.method ?? "")} ${formatInstance(getInstanceKey(event) ?? "")}`
      ]
    case "decided":
    case "final":
      return [formatTitle(event)]
    case "dropped":
      return [`drops ${event.count}: ${event.reason}`]
    case "report":
      return [`reports ${event.type}: ${event.detail}`]
    default:
      return []
  }
}
