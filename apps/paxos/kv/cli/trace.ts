/**
 * The demo shell's `trace` command, which prints the messages of the last command.
 *
 * The nodes and the shell's client record their messages in a `Telemetry.EventLog`. Each node is a
 * child process, and passes its events to the shell over the IPC channel.
 */
import * as Console from "effect/Console"
import * as Command from "effect/cli/Command"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Telemetry } from "quorate"
import { withHelp } from "../../../../cli/shared/help.ts"

type Events = ReadonlyArray<Telemetry.LoggedEvent>
type Sent = Extract<Telemetry.LoggedEvent, { kind: "sent" }>

/** Records a node's events, and sends those that a trace needs to the parent process. */
export const layerTraceToParent = Layer.unwrap(
  Effect.sync(() => {
    const eventLog = new Telemetry.EventLog(1)
    eventLog.subscribe((event) => {
      const isNeeded =
        event.kind === "sent"
          ? event.message === "phase" || event.message === "reply"
          : event.kind === "received" && event.message === "request"
      // The callback discards the error that follows when the parent has exited.
      if (isNeeded) process.send?.(event, () => {})
    })
    return Telemetry.layerEventLog(eventLog)
  })
)

/** Heartbeats continue while the shell is idle, so recording stops after this many events. */
const EVENTS_MAX = 10_000
/** How long after a command the trace waits for the messages of slower nodes. */
const STRAGGLER_TIMEOUT_MS = 1_000
const POLL_MS = 10

/** Keeps the events since the start of the last shell command that made a call. */
export class Tracer {
  /** Receives the events of the shell's client and of all nodes. */
  readonly eventLog = new Telemetry.EventLog(1)
  private events: Array<Telemetry.LoggedEvent> = []
  private line = ""
  private nextLine: string | undefined

  readonly command = Command.make("trace", {}, () => this.print()).pipe(
    withHelp({
      summary: "Print the messages that the client and the nodes sent for the last command.",
      examples: ["trace"]
    })
  )

  constructor() {
    this.eventLog.subscribe((event) => {
      if (event.kind === "called" && this.nextLine !== undefined) {
        this.line = this.nextLine
        this.nextLine = undefined
        this.events = []
      }
      if (this.events.length < EVENTS_MAX) this.events.push(event)
    })
  }

  /** Announces a shell command. The previous trace is kept unless the command makes a call. */
  begin(line: string): void {
    this.nextLine = line.trim()
  }

  private print(): Effect.Effect<void> {
    return Effect.suspend(() => {
      if (this.line === "") return Console.log('no command to trace yet; try "put greeting hello"')
      const messages = selectMessages(this.events)
      if (!isComplete(messages) && Date.now() < getEndMs(this.events) + STRAGGLER_TIMEOUT_MS)
        return Effect.andThen(Effect.sleep(POLL_MS), this.print())
      return Console.log([`Messages for "${this.line}":`, ...formatMessages(messages)].join("\n"))
    })
  }
}

const getEndMs = (events: Events): number =>
  events.findLast(({ kind }) => kind === "ended")?.atMs ?? Number.POSITIVE_INFINITY

const getCall = ({ lane, index }: Pick<Sent, "lane" | "index">): string => `${lane}/${index}`
const getName = ({ method = "" }: Sent): string => method.slice(method.indexOf("/") + 1)

/**
 * Selects a command's messages: its requests and replies, the slots that a leader proposed while it
 * was handling a request, and any election during that time. The no-op slots that serve as
 * heartbeats are proposed at other times, and are therefore left out.
 * @param events the events since the command began, in order for each participant
 */
export const selectMessages = (events: Events): ReadonlyArray<Sent> => {
  const sent = events.filter((event) => event.kind === "sent")
  const requests = sent.filter(({ message }) => message === "request")
  const calls = new Set(requests.map(getCall))
  const endMs = getEndMs(events)
  const pending = new Set<Telemetry.LoggedEvent["at"]>()
  const whilePending = new Set<Sent>()
  for (const event of events) {
    if (event.kind === "received" && event.message === "request" && calls.has(getCall(event)))
      pending.add(event.at)
    if (event.kind !== "sent") continue
    if (event.message === "reply" && calls.has(getCall(event))) pending.delete(event.at)
    if (pending.has(event.at) && event.atMs <= endMs) whilePending.add(event)
  }
  const slots = new Set([...whilePending].filter((it) => getName(it) === "Accept").map(getCall))
  return sent.filter((event) => {
    if (event.message === "request" || event.message === "reply") return calls.has(getCall(event))
    if (event.message !== "phase") return false
    return event.lane === "slots" ? slots.has(getCall(event)) : whilePending.has(event)
  })
}

/** Returns whether each node has sent a reply for every request and a Learn for every Accept. */
const isComplete = (messages: ReadonlyArray<Sent>): boolean =>
  messages.every((event) => {
    if (event.message !== "request" && getName(event) !== "Accept") return true
    return messages.some((it) => it.at === event.to && getCall(it) === getCall(event))
  })

/** Formats one line for each message, in the order of sending, with all of its recipients. */
export const formatMessages = (messages: ReadonlyArray<Sent>): ReadonlyArray<string> => {
  if (messages.length === 0) return ["  none, because no node was reachable"]
  const sorted = messages.toSorted((a, b) => a.atMs - b.atMs || getStage(a) - getStage(b))
  // Group the copies of each broadcast. The key omits the lane, because each copy of a quorum
  // call's request travels in a different lane.
  const broadcasts = Map.groupBy(sorted, (it) => [it.at, it.index, it.round, describe(it)].join())
  return Array.from(broadcasts.values(), (copies) => {
    const first = copies[0]!
    const recipients = [...new Set(copies.map(({ to }) => to))].sort()
    const route = `${formatParticipants([first.at])} -> ${formatParticipants(recipients)}`
    return `  ${route.padEnd(25)}${describe(first)}`
  })
}

/** Orders the messages of one millisecond, which is the resolution of the timestamps. */
const getStage = (event: Sent): number => {
  if (event.message === "request") return 0
  return event.message === "reply" ? 3 : getName(event) === "Learn" ? 2 : 1
}

const describe = (event: Sent): string => {
  const { message, lane, index, round, code } = event
  if (message === "request") return `${getName(event)} request`
  if (message === "reply") return code === undefined ? "reply" : `reply (${code})`
  if (lane === "slots") return `${getName(event)} (slot ${index}, ballot ${round})`
  return lane === "ballots" ? `${getName(event)} (ballot ${round})` : getName(event)
}

const formatParticipants = (ids: ReadonlyArray<Telemetry.LoggedEvent["at"]>): string =>
  typeof ids[0] === "string" ? "client" : `${ids.length === 1 ? "node" : "nodes"} ${ids.join(", ")}`
