/** Fills the panel beside the diagram: the selected event, and the node at that moment. */
import type { Who } from "../../src/telemetry/eventLog.ts"
import type { Json } from "../../src/telemetry/json.ts"
import { describe } from "./describe.ts"
import { type Child, element } from "./elements.ts"
import { callName, instanceName, instanceOf, localName, msText, placeName } from "./names.ts"
import { type Situation, situationOf, type Votes } from "./nodeState.ts"
import { type At, type Call, type Run, timeOf } from "./run.ts"

export interface PanelActions {
  readonly select: (at: At) => void
  readonly showCall: (call: Call) => void
}

const button = (text: string, onclick: () => void): HTMLElement =>
  element("button", { type: "button", onclick }, text)

/** Describes the whole run: what went wrong, and which faults there were. */
export const runPanel = (run: Run, { select }: PanelActions): ReadonlyArray<Child> => {
  const { events, failure = "", missed, messages, lost, calls } = run
  const jumps = (title: string, found: ReadonlyArray<readonly [At, string]>) =>
    found.length === 0
      ? []
      : [
          element("h3", {}, title),
          ...found.map(([at, text]) => {
            const onclick = (): void => select(at)
            const time = element("small", {}, timeOf(run, at))
            return element("button", { type: "button", className: "jump", onclick }, time, text)
          })
        ]
  const failed = calls.flatMap((call) => {
    if (events[call.called]!.kind !== "called") return []
    const end = call.ended === undefined ? undefined : events[call.ended]
    const code = end?.kind === "ended" ? end.code : "never ended"
    return code === "ok" ? [] : [[call.ended ?? call.called, `${callName(call)}: ${code}`] as const]
  })
  const named = calls.filter(({ instances }) => [...instances].some((it) => failure.includes(it)))
  const faults = events.flatMap((event, at) =>
    event.kind === "fault" ? [[at, event.detail] as const] : []
  )
  return [
    element("h2", {}, "The run"),
    ...(missed > 0 ? [element("p", {}, `${missed} earlier events were not kept.`)] : []),
    element("p", {}, `${calls.length} calls, ${messages.length} messages, ${lost.size} lost`),
    ...jumps(
      "Calls in the failure",
      named.map((call) => [call.called, callName(call)])
    ),
    ...jumps("Calls without an answer", failed),
    ...jumps("Faults", faults)
  ]
}

/** Describes an event and its place at that moment. */
export const eventPanel = (run: Run, at: At, actions: PanelActions): ReadonlyArray<Child> => {
  const event = run.events[at]!
  const { title, facts, content, answer } = describe(run, at)
  const call = callAt(run, at)
  const buttons = [
    ...(answer === undefined ? [] : [button("Go to the answer", () => actions.select(answer))]),
    ...(call === undefined ? [] : [button("Show only this call", () => actions.showCall(call))])
  ]
  return [
    element("h2", {}, title),
    ...(call === undefined || "call" in event ? [] : [element("p", {}, `For ${callName(call)}`)]),
    ...facts.map((fact) => element("p", {}, fact)),
    ...(content === undefined ? [] : [jsonBlock(content)]),
    ...(buttons.length === 0 ? [] : [element("p", { className: "buttons" }, ...buttons)]),
    ...(typeof event.at === "string" ? [] : placePanel(run, event.at, at, call?.instances))
  ]
}

const callAt = (run: Run, at: At): Call | undefined => {
  const instance = instanceOf(run.events[at]!) ?? ""
  return run.calls.find(
    ({ instances, called, ended }) => instances.has(instance) || called === at || ended === at
  )
}

/** Describes a node after an event: its votes and its state. */
export const placePanel = (
  run: Run,
  place: Who,
  at: At,
  instances?: ReadonlySet<string>
): ReadonlyArray<Child> => {
  const heading = element("h2", {}, `${placeName(place)} at ${timeOf(run, at)}`)
  const { running, votes, instance, states, fault } = situationOf(run, place, at, instances)
  return [
    heading,
    ...(running ? [] : [element("p", { className: "bad" }, "It is down.")]),
    ...votesTable(votes, instance),
    ...[...states].flatMap(([protocol, state]) => [
      element("h3", {}, `State of ${localName(protocol.replaceAll(".", "/"))}`),
      jsonBlock(state)
    ]),
    ...faultNote(fault, run.events[at]!.atMs)
  ]
}

const faultNote = (fault: Situation["fault"], nowMs: number): ReadonlyArray<Child> => {
  if (fault === undefined) return []
  const ago = msText(nowMs - fault.atMs)
  return [element("h3", {}, `Last fault, ${ago} before`), element("p", {}, fault.detail)]
}

const votesTable = (
  votes: ReadonlyArray<Votes>,
  instance: string | undefined
): ReadonlyArray<Child> => {
  if (votes.length === 0 || instance === undefined) return []
  const rows = votes.map(({ phase, round, value, authors }) =>
    element(
      "tr",
      {},
      element("td", {}, `${localName(phase)}${round > 0 ? `, round ${round}` : ""}`),
      element("td", {}, value === undefined ? "" : JSON.stringify(value)),
      element("td", {}, ...authors.map((author) => element("b", {}, String(author)))),
      element("td", {}, String(authors.length))
    )
  )
  const head = ["Phase", "Value", "Nodes", "Votes"].map((name) => element("th", {}, name))
  return [
    element("h3", {}, `Votes of ${instanceName(instance)}`),
    element("table", {}, element("tr", {}, ...head), ...rows)
  ]
}

const jsonBlock = (json: Json): HTMLElement =>
  element("pre", {}, JSON.stringify(json, undefined, 2))
