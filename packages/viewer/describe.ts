/** Tells people what an event is, and what it led to. */
import type { LoggedEvent } from "../../src/telemetry/eventLog.ts"
import type { Json } from "../../src/telemetry/json.ts"
import {
  instanceName,
  instanceOf,
  localName,
  messageName,
  msText,
  type Of,
  placeName
} from "./names.ts"
import { endOfStep } from "./nodeState.ts"
import { type At, type Message, type Run, timeOf } from "./run.ts"

export interface Description {
  readonly title: string
  /** Further facts, one a line. */
  readonly facts: ReadonlyArray<string>
  /** The fields of the message. */
  readonly content: Json | undefined
  /** The reply to a request, at the client. */
  readonly answer: At | undefined
}

export const describe = (run: Run, at: At): Description => {
  const message = run.messageOf.get(at)
  if (message !== undefined) return describeMessage(run, message)
  const event = run.events[at]!
  const facts = "detail" in event ? [event.detail] : []
  const title = `${placeOf(event)}${titleOf(event)}`
  return { title, facts: [...facts, ...effectsOf(run, at)], content: undefined, answer: undefined }
}

const placeOf = ({ at, kind }: LoggedEvent): string => (kind === "fault" ? "" : `${placeName(at)} `)

const titleOf = (event: LoggedEvent): string => {
  switch (event.kind) {
    case "called":
      return `makes call ${event.call}, ${localName(event.method)}`
    case "ended":
      return `ends call ${event.call}, ${localName(event.method)}: ${event.code}`
    case "received":
      return `receives ${messageName(event)} of ${placeName(event.from)}`
    case "sent":
      return `sends ${messageName(event)} to ${placeName(event.to)}`
    case "decided":
      return `decides ${instanceName(instanceOf(event)!)}`
    case "final":
      return `finishes ${instanceName(instanceOf(event)!)}${event.code ? `: ${event.code}` : ""}`
    case "timer":
      return `runs its timer ${event.name}`
    case "booted":
      return "starts"
    case "halted":
      return `stops: ${event.reason}`
    case "report":
      return `reports: ${event.what}`
    case "up":
      return `has a link to ${placeName(event.peer)}`
    case "down":
      return `has no link to ${placeName(event.peer)} any more`
    case "fault":
      return `Fault: ${event.what}`
    default:
      return event.kind
  }
}

const describeMessage = (run: Run, message: Message): Description => {
  const { events } = run
  const { from, to, sent, arrived } = message
  const event = events[sent] as Of<"sent">
  const instance = instanceOf(event)
  const way = [`sent at ${timeOf(run, sent)}`]
  if (arrived === undefined) {
    way.push(run.lost.has(message) ? "lost" : "not there yet when the run ended")
  } else way.push(`arrived ${msText(events[arrived]!.atMs - event.atMs)} later`)
  const round = event.round ? `, round ${event.round}` : ""
  return {
    title: `${messageName(event)} from ${placeName(from)} to ${placeName(to)}`,
    facts: [
      way.join(", "),
      ...(instance === undefined ? [] : [`instance ${instanceName(instance)}${round}`]),
      ...(event.code === undefined ? [] : [`refused: ${event.code}`]),
      ...(arrived === undefined ? [] : effectsOf(run, arrived))
    ],
    content: contentOf(run, message),
    answer: answerOf(run, event, sent)
  }
}

/** A lost message has no recorded content, but the same message may have reached another node. */
const contentOf = ({ events }: Run, { sent, arrived }: Message): Json | undefined => {
  const event = events[sent] as Of<"sent">
  const own = event.content ?? (events[arrived ?? sent] as Of<"received">).content
  if (own !== undefined || event.method === undefined) return own
  const name = instanceOf(event)
  const same = events.find(
    (other) =>
      other.kind === "received" &&
      other.content !== undefined &&
      other.from === event.at &&
      other.method === event.method &&
      other.round === event.round &&
      instanceOf(other) === name
  )
  return (same as Of<"received"> | undefined)?.content
}

const answerOf = ({ events }: Run, request: Of<"sent">, sent: At): At | undefined => {
  if (request.message !== "request") return undefined
  const name = instanceOf(request)
  const found = events.findIndex(
    (event, at) =>
      at > sent &&
      event.kind === "received" &&
      event.message === "reply" &&
      event.at === request.at &&
      event.from === request.to &&
      instanceOf(event) === name
  )
  return found < 0 ? undefined : found
}

/** What the step of an event did, at the same place. */
const effectsOf = (run: Run, at: At): ReadonlyArray<string> => {
  const { events } = run
  const place = events[at]!.at
  return events
    .slice(at + 1, endOfStep(run, at) + 1)
    .flatMap((event) => (event.at === place ? effectOf(event) : []))
}

const effectOf = (event: LoggedEvent): ReadonlyArray<string> => {
  switch (event.kind) {
    case "handled": {
      const did = event.directives.join(", ") || "wait"
      const name = localName(event.method ?? "")
      if (event.author === undefined) return [`${name} returns ${did}`]
      return [`counts the ${name} of node ${event.author}, returns ${did}`]
    }
    case "logged":
      return [`sends ${localName(event.method ?? "")} ${instanceName(instanceOf(event) ?? "")}`]
    case "decided":
    case "final":
      return [titleOf(event)]
    case "dropped":
      return [`drops ${event.count}: ${event.reason}`]
    case "report":
      return [`reports ${event.what}: ${event.detail}`]
    default:
      return []
  }
}
