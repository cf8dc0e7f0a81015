/** Renders the side panel, which shows a run summary, an event or a node's state. */
import type { ParticipantId } from "../telemetry/eventLog.ts"
import type { Json } from "../telemetry/json.ts"
import { describe } from "./describe.ts"
import { type Child, createElement } from "./elements.ts"
import { formatActorName, formatCall, formatMs, getInstanceKey, toLocalName } from "./names.ts"
import { computeReplicaView, type ReplicaView, type Votes } from "./nodeState.ts"
import type { Call, EventIndex } from "./records.ts"
import { formatEventTime, identifyInstance, type Run } from "./run.ts"

export interface PanelActions {
  readonly select: (at: EventIndex) => void
  readonly showCall: (call: Call) => void
}

const createButton = (text: string, onclick: () => void): HTMLElement =>
  createElement("button", { type: "button", onclick }, text)

/** Summarizes the run, with links to its violation, failed calls and faults. */
export const renderRunPanel = (run: Run, { select }: PanelActions): ReadonlyArray<Child> => {
  const { events, violation, missed, messages, lost, calls } = run
  const jumps = (title: string, found: ReadonlyArray<readonly [EventIndex, string]>) =>
    found.length === 0
      ? []
      : [
          createElement("h3", {}, title),
          ...found.map(([at, text]) => {
            const onclick = (): void => select(at)
            const time = createElement("small", {}, formatEventTime(run, at))
            return createElement(
              "button",
              { type: "button", className: "jump", onclick },
              time,
              text
            )
          })
        ]
  const failed = calls.flatMap((call) => {
    if (events[call.called]!.kind !== "called") return []
    const end = call.ended === undefined ? undefined : events[call.ended]
    const code = end?.kind === "ended" ? end.code : "never completed"
    return code === "ok"
      ? []
      : [[call.ended ?? call.called, `${formatCall(call)}: ${code}`] as const]
  })
  const failing = violation?.failingCall
  const faults = events.flatMap((event, at) =>
    event.kind === "fault" ? [[at, event.detail] as const] : []
  )
  return [
    createElement("h2", {}, "Run summary"),
    ...(missed > 0 ? [createElement("p", {}, `The first ${missed} events were discarded.`)] : []),
    createElement(
      "p",
      {},
      `${count(calls, "call")}, ${count(messages, "message")}, ${lost.size} lost`
    ),
    ...jumps(
      `Violated property: ${violation?.property}`,
      violation === undefined ? [] : [[violation.index, violation.detail]]
    ),
    ...jumps("Failing call", failing === undefined ? [] : [[failing.called, formatCall(failing)]]),
    ...jumps("Failed and pending calls", failed),
    ...jumps("Faults", faults)
  ]
}

/** Describes an event and, if it occurred on a node, that node's state afterward. */
export const renderEventPanel = (
  run: Run,
  at: EventIndex,
  actions: PanelActions
): ReadonlyArray<Child> => {
  const event = run.events[at]!
  const { title, facts, content, reply } = describe(run, at)
  const call = findCall(run, at)
  const buttons = [
    ...(reply === undefined ? [] : [createButton("Go to reply", () => actions.select(reply))]),
    ...(call === undefined
      ? []
      : [createButton("Show only this call", () => actions.showCall(call))])
  ]
  return [
    createElement("h2", {}, title),
    ...(call === undefined || event.kind === "called" || event.kind === "ended"
      ? []
      : [createElement("p", {}, `Part of ${formatCall(call)}`)]),
    ...facts.map((fact) => createElement("p", {}, fact)),
    ...(content === undefined ? [] : [renderJson(content)]),
    ...(buttons.length === 0 ? [] : [createElement("p", { className: "buttons" }, ...buttons)]),
    ...(typeof event.at === "string" ? [] : renderNodePanel(run, event.at, at, call?.instances))
  ]
}

const findCall = (run: Run, at: EventIndex): Call | undefined => {
  const instance = getInstanceKey(run.events[at]!) ?? ""
  return run.calls.find(
    ({ instances, called, ended }) => instances.has(instance) || called === at || ended === at
  )
}

/** Shows a node's votes and state after an event. */
export const renderNodePanel = (
  run: Run,
  place: ParticipantId,
  at: EventIndex,
  instances?: ReadonlySet<string>
): ReadonlyArray<Child> => {
  const heading = createElement(
    "h2",
    {},
    `${formatActorName(place)} at ${formatEventTime(run, at)}`
  )
  const { running, votes, instance, states, fault } = computeReplicaView(run, place, at, instances)
  return [
    heading,
    ...(running ? [] : [createElement("p", { className: "bad" }, "This node is down.")]),
    ...renderVotes(votes, instance && identifyInstance(run, instance)),
    ...[...states].flatMap(([protocol, state]) => [
      createElement("h3", {}, `State of ${toLocalName(protocol.replaceAll(".", "/"))}`),
      renderJson(state)
    ]),
    ...renderFaultNote(fault, run.events[at]!.atMs)
  ]
}

const renderFaultNote = (fault: ReplicaView["fault"], nowMs: number): ReadonlyArray<Child> => {
  if (fault === undefined) return []
  const ago = formatMs(nowMs - fault.atMs)
  return [
    createElement("h3", {}, `Most recent fault (${ago} earlier)`),
    createElement("p", {}, fault.detail)
  ]
}

const renderVotes = (
  votes: ReadonlyArray<Votes>,
  instance: string | undefined
): ReadonlyArray<Child> => {
  if (votes.length === 0 || instance === undefined) return []
  const rows = votes.map(({ phase, round, value, authors }) =>
    createElement(
      "tr",
      {},
      createElement("td", {}, `${toLocalName(phase)}${round > 0 ? `, round ${round}` : ""}`),
      createElement("td", {}, value === undefined ? "" : JSON.stringify(value)),
      createElement("td", {}, ...authors.map((author) => createElement("b", {}, String(author)))),
      createElement("td", {}, String(authors.length))
    )
  )
  const head = ["Phase", "Value", "Nodes", "Votes"].map((name) => createElement("th", {}, name))
  return [
    createElement("h3", {}, `Votes for ${instance}`),
    createElement("table", {}, createElement("tr", {}, ...head), ...rows)
  ]
}

const renderJson = (json: Json): HTMLElement =>
  createElement("pre", {}, JSON.stringify(json, undefined, 2))

const count = ({ length }: ReadonlyArray<unknown>, noun: string): string =>
  `${length} ${noun}${length === 1 ? "" : "s"}`
