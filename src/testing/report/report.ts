/** Formats a failed run's report: the violation first, then its possible causes. */
import { sumWeights } from "../../quorum/QuorumSystem.ts"
import { EventLog, type LoggedEvent } from "../../telemetry/eventLog.ts"
import type { RecordedRun } from "../../telemetry/recordedRun.ts"
import type { SimCall } from "../invariants/simCall.ts"
import { formatOperation } from "../linearizability/formatViolation.ts"
import { formatReason, PROPERTIES, type Violation } from "../linearizability/propertyViolation.ts"
import type { InjectedFault } from "../simulator/adversary/faultLog.ts"
import { isMessageTactic, type Strategy } from "../simulator/adversary/strategies.ts"
import { formatEndpoint, isNode } from "../simulator/network/endpoints.ts"
import type { HandlerStep } from "../simulator/replica/stepLog.ts"
import { type CheckedRun, checkSteps, type Property } from "../simulator/run/checkRun.ts"
import { drawSizes } from "../simulator/run/randomGroup.ts"
import { EVENTS_MAX } from "../simulator/run/recordRun.ts"
import type { SimulateOptions, SimulationRun } from "../simulator/run/simulateOptions.ts"
import type { Steps } from "../simulator/time/userCode.ts"
import {
  type Activity,
  listByzantineActivity,
  listMulticasts,
  type Multicast,
  toInstance
} from "./byzantineActivity.ts"
import { findCauses, toMessageId } from "./causes.ts"
import { formatCause, formatVote } from "./formatCauses.ts"
import { formatFaults } from "./formatFaults.ts"
import { formatStall } from "./formatStall.ts"

const OPERATIONS_SHOWN = 6
const CRASHES: ReadonlyArray<Strategy> = ["crash", "restart"]

/** The properties that fail if something never happens. */
const STALLS: ReadonlyArray<Violation["property"]> = [
  "liveness",
  "replied",
  "bounded recovery",
  "totality",
  "test liveness"
]
const NOT_REPRODUCED: Violation = {
  property: "test",
  detail: "the run passed when it was repeated"
}

/** Replays a failing run with an event log. In the result, `failure` is the report. */
export function* recordFailure(
  options: SimulateOptions,
  title: string,
  property: Property | undefined
): Steps<RecordedRun & { readonly failure: string; readonly hash: string }> {
  const log = new EventLog(EVENTS_MAX)
  const steps: Array<HandlerStep> = []
  const checked = yield* checkSteps({ ...options, events: log, steps }, property)
  const events = log.events()
  const { report, marker } = makeReport(options, checked, events, steps)
  return {
    title,
    hash: checked.run.hash,
    missed: log.missed,
    failure: report,
    events: [...events, marker]
  }
}

/**
 * Returns the report, and the event that marks the violation in the diagram.
 *
 * @param events the run's event log. Without it, the report shows no message contents.
 */
export const makeReport = (
  options: SimulateOptions,
  checked: CheckedRun,
  events: ReadonlyArray<LoggedEvent> = [],
  steps: ReadonlyArray<HandlerStep> = []
): { readonly report: string; readonly marker: LoggedEvent } => {
  const { run, violation = NOT_REPRODUCED } = checked
  const { nodes = [], detail } = violation
  const property = PROPERTIES[violation.property]
  const isStall = STALLS.includes(violation.property)
  const call = findCall(run, violation)
  const instance = violation.instance ?? call?.key
  // In a violation of totality, some node has finished, and its chain shows how.
  const hasCause = !isStall || violation.property === "totality"
  const causes = hasCause ? findCauses(run, steps, events, { ...violation, instance }) : []
  const votes = causes.flatMap(({ conflict, links }) =>
    [conflict ?? [], links.map(({ vote }) => vote)].flat()
  )
  const multicasts = listMulticasts(options.spec, events)
  const byzantine = listByzantineActivity(run, multicasts, instance && toInstance(instance))
  const isAboutCall = ({ text }: { readonly text: string }): boolean =>
    call !== undefined && new RegExp(`\\bcall ${call.number}\\b`).test(text)
  const decisive = votes.filter(({ from }) => run.strategies.has(from))
  const isDecisive = ({ text }: InjectedFault): boolean =>
    decisive.some(
      (it) => text.startsWith(`node ${it.from} `) && text.includes(`${formatVote(run, it)} `)
    )
  const faults = listFaults(run, isAboutCall, isDecisive)
  // A stall or a wrong result is detected late, so the last faults may be unrelated to it.
  const untilMs = property === "liveness" ? call?.calledMs : call?.endedMs || undefined
  const focus = faults.findLastIndex(
    faults.some(isAboutCall) ? isAboutCall : ({ atMs }) => atMs <= (untilMs ?? atMs)
  )
  const losesState = options.durable === false && faults.some(({ kind }) => CRASHES.includes(kind))
  const timed = faults.map((it) => ({ ...it, text: `at ${it.atMs} ms: ${it.text}` }))
  const notable = faults.filter((it) => it.isNotable)
  const report = [
    `Violated property: ${property} (seed ${run.seed})`,
    ...indent(formatReason(violation).split("\n")),
    ...(call === undefined ? [] : [formatFailingCall(call, multicasts)]),
    ...causes.flatMap((cause, i) => formatCause(run, steps, notable, cause, causes[1 - i])),
    ...(isStall ? formatStall(run, instance) : []),
    ...formatProtocols(run),
    ...formatActivity("Byzantine nodes:", byzantine, true),
    ...formatExcess(run),
    ...formatActivity("Byzantine clients:", byzantine, false),
    ...formatFaults("Injected faults", timed, focus),
    ...(losesState ? ["The nodes are not durable, so a crash loses all of a node's state."] : []),
    ...formatSizes(options),
    ...(call === undefined && causes.length === 0 ? formatLastOperations(run) : [])
  ]
  const marker: LoggedEvent = {
    atMs: run.virtualMs,
    at: "simulator",
    kind: "violation",
    property,
    detail: detail.split("\n", 1)[0]!,
    ...(call && { call: call.number }),
    nodes,
    causes: [...new Set(votes.map((it) => toMessageId(run, it)))],
    byzantine: byzantine.map(({ endpoint: it }) => (isNode(it) ? it : formatEndpoint(it)))
  }
  return { report: report.join("\n"), marker }
}

/** Returns the call that a violation concerns. For an operation, that is its last call. */
export const findCall = (
  run: SimulationRun,
  { call, instance, operation }: Violation
): SimCall | undefined => {
  const calls = run.epochs.flatMap(({ checkers }) => checkers.calls)
  if (operation === undefined)
    return calls.findLast((it) => it.number === call || (it.key && it.key === instance))
  const { client, beganMs, endedMs, outcome } = operation
  const during = calls.filter(
    (it) =>
      it.client === Number(client) && it.calledMs >= Math.floor(beganMs) && it.calledMs < endedMs
  )
  // An operation without a result may have no end time, so `during` may include the calls of the
  // same client's later operations. Only the first call certainly belongs to this operation.
  return outcome.kind === "ok" ? during.at(-1) : during[0]
}

/**
 * Lists the faults in order. Of a tactic for many messages, it lists the decisive uses, and the
 * last relevant one of the others.
 */
const listFaults = (
  { faults }: SimulationRun,
  isRelevant: (fault: InjectedFault) => boolean,
  isDecisive: (fault: InjectedFault) => boolean
) =>
  [
    ...Map.groupBy(
      faults.map((it, faultsBefore) => ({ ...it, faultsBefore })),
      (it, i) =>
        isMessageTactic(it.strategy) && !isDecisive(it)
          ? `${it.strategy === "straggle" ? 0 : it.position} ${it.strategy}`
          : i
    ).values()
  ]
    .map((uses) => ({ ...(uses.findLast(isRelevant) ?? uses.at(-1)!), count: uses.length }))
    .sort((a, b) => a.faultsBefore - b.faultsBefore)
    .map(({ count, ...fault }) => ({
      kind: fault.strategy,
      atMs: fault.atMs,
      faultsBefore: fault.faultsBefore,
      stepsBefore: Number.POSITIVE_INFINITY,
      isNotable: !isMessageTactic(fault.strategy) || isDecisive(fault),
      text: `${fault.text}${count > 1 ? ` (one of ${count} such messages)` : ""}`
    }))

const indent = (lines: ReadonlyArray<string>) => lines.map((line) => `  ${line}`)

const formatFailingCall = (call: SimCall, multicasts: ReadonlyArray<Multicast>): string => {
  const { number, key, method, client, calledMs } = call
  const sent = multicasts.find((it) => it.isRequest && key && it.instance === toInstance(key))
  const [request = method.name] = sent?.receivers.keys() ?? []
  const made = `made by ${formatEndpoint(client)} at ${calledMs} ms`
  return `Failing call: call ${number}, ${request}, ${made}`
}

const formatProtocols = ({ deployments }: SimulationRun): ReadonlyArray<string> => {
  const lines = deployments.map(({ node, history }) => {
    const names = history.map(({ atMs, protocol: { name } }, i) =>
      i === 0 ? name : `${name} from ${atMs} ms`
    )
    return `node ${node} ran ${names.join(", then ")}`
  })
  return lines.length === 0 ? [] : ["Protocols:", ...indent(lines)]
}

const formatActivity = (heading: string, activities: ReadonlyArray<Activity>, ofNodes: boolean) => {
  const lines = activities.flatMap(({ endpoint, lines }) =>
    isNode(endpoint) === ofNodes ? lines : []
  )
  return lines.length === 0 ? [] : [heading, ...indent(lines)]
}

/** A test may exceed the fault model on purpose, but the protocol is then not to blame. */
const formatExcess = ({ byzantine, epochs }: SimulationRun): ReadonlyArray<string> => {
  const system = epochs
    .map(({ plan }) => plan.system)
    .find((it) => {
      const faulty = it.members.filter((node) => byzantine.includes(node))
      return it.learners === undefined && sumWeights(it, faulty) > it.faults
    })
  return system ? [`This exceeds the faults that the group tolerates (f = ${system.faults}).`] : []
}

const formatSizes = (options: SimulateOptions): ReadonlyArray<string> => {
  const declared = options.spec.stateful?.lanes ?? {}
  const { spec, nodes } = drawSizes(options)
  const drawn = Object.entries(spec.stateful?.lanes ?? {})
  const small = drawn.filter(([name, { window }]) => window !== declared[name]?.window)
  const names = small.map(([name, { window }]) => `${name} = ${window}`)
  return [
    ...(nodes === options.nodes ? [] : [`Group reduced for this run: ${nodes} nodes, f = 0`]),
    ...(names.length === 0 ? [] : [`Lane windows reduced for this run: ${names.join(", ")}`])
  ]
}

const formatLastOperations = ({ operations, calls }: SimulationRun): ReadonlyArray<string> => {
  const last = (operations.length > 0 ? operations : calls).slice(-OPERATIONS_SHOWN)
  return last.length === 0 ? [] : ["Last client operations:", ...indent(last.map(formatOperation))]
}
