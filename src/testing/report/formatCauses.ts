/**
 * Formats the chains of votes from causes.ts, together with the faults that struck meanwhile.
 *
 * Invariant: every line states what a node did at the line's time, and the lines are in the order
 * of the run. test/simulation/reportTruth.test.ts checks this against the event log.
 */
import type { NodeId } from "../../base/NodeId.ts"
import { excerpt, stringify } from "../invariants/diff.ts"
import { formatMessage } from "../simulator/adversary/protocolObserver.ts"
import { formatNodes } from "../simulator/network/endpoints.ts"
import type { HandlerStep, Moment, StepVote } from "../simulator/replica/stepLog.ts"
import type { SimulationRun } from "../simulator/run/simulateOptions.ts"
import { type Cause, type Link, listPrecedingInputs } from "./causes.ts"

const VOTES_SHOWN = 10
const FAULTS_SHOWN = 4
const VALUE_CHARS_MAX = 120

export interface Line extends Moment {
  /** Absent for a fault. */
  readonly node?: NodeId
  readonly text: string
}

const compareMoments = (a: Moment, b: Moment): number =>
  a.atMs - b.atMs || a.faultsBefore - b.faultsBefore || a.stepsBefore - b.stepsBefore

/** Identifies a vote without its value, as in "commit of round 3 in slots/7". */
export const formatVote = (
  run: SimulationRun,
  { epoch, phase, at }: Pick<StepVote, "epoch" | "phase" | "at">
): string => {
  const { plan, checkers } = run.epochs[epoch - 1]!
  return formatMessage(phase, at, plan.system, (lane, index) =>
    checkers.formatInstance(lane, index)
  )
}

/** Abbreviates long byte strings first, so that the other fields remain visible. */
const formatValue = (value: unknown): string => {
  const text = stringify(value).replace(/(0x[\da-f]{6})[\da-f]{4,}([\da-f]{4})/g, "$1…$2")
  return text.length > VALUE_CHARS_MAX ? `${text.slice(0, VALUE_CHARS_MAX)}…` : text
}

const formatOutput = (run: SimulationRun, vote: StepVote, value = formatValue(vote.message)) => {
  const { to, phase } = vote
  const isImplied = typeof to === "string" || phase.nested?.isLocal
  return `${formatVote(run, vote)}${isImplied ? "" : ` to ${formatNodes([to].flat())}`}: ${value}`
}

/** The votes may have arrived long before the step, for example if its handler has waited. */
const formatHandled = (run: SimulationRun, vote: StepVote, senders: string): string =>
  `handled ${formatVote(run, vote)} from ${senders}: ${formatValue(vote.message)}`

const formatLink = (run: SimulationRun, { vote, isSent }: Link): string => {
  if (isSent) return `sent ${formatOutput(run, vote)}`
  const forger = run.strategies.has(vote.from) ? " (the adversary)" : ""
  return formatHandled(run, vote, `node ${vote.from}${forger}`)
}

const formatInputs = (run: SimulationRun, { request, inputs }: HandlerStep): Array<string> =>
  request !== undefined
    ? [`handled ${request.call}: ${formatValue(request.message)}`]
    : [...Map.groupBy(inputs, ({ message }) => stringify(message)).values()].map((equal) =>
        formatHandled(run, equal[0]!, formatNodes(equal.map(({ from }) => from)))
      )

const getValue = (cause: Cause | undefined) => cause?.conflict?.message ?? cause?.outcome?.value

/** @param rival the other chain, from whose last value this one's must visibly differ */
const formatEnd = (run: SimulationRun, cause: Cause, rival: Cause | undefined): string => {
  const { outcome, conflict, step } = cause
  const [own, other] = [getValue(cause), getValue(rival)]
  const value = other === undefined ? formatValue(own) : excerpt(own, other)
  // The node may have dropped the messages of this step, so they are not reported as sent.
  if (conflict) return `forwarded ${formatOutput(run, conflict, value)}`
  if (outcome) return own === undefined ? outcome.action : `${outcome.action} ${value}`
  if (step.hasThrown) return "threw"
  return step.outputs.map((it) => `forwarded ${formatOutput(run, it)}`).join(", and ") || "ran"
}

const toLine = (step: HandlerStep, action: string): Line => ({
  ...step,
  text: `(${step.handler}) ${action}`
})

/** Returns the restarts between two of a node's steps, across which it may have lost state. */
const listRestarts = (steps: ReadonlyArray<HandlerStep>): ReadonlyArray<Line> =>
  steps
    .filter(({ node, epoch, boot }) =>
      steps.some(
        (it) => it.node === node && it.epoch === epoch && it.stepsBefore < boot.stepsBefore
      )
    )
    .map(({ node, boot }) => ({ ...boot, node, text: "restarted" }))

export const formatCause = (
  run: SimulationRun,
  steps: ReadonlyArray<HandlerStep>,
  faults: ReadonlyArray<Line>,
  cause: Cause,
  rival: Cause | undefined
): ReadonlyArray<string> => {
  const { step, basis } = cause
  const equalLinks = Map.groupBy(cause.links, (it) => `${it.step.handler} ${formatLink(run, it)}`)
  const links = [...equalLinks.values()].slice(0, VOTES_SHOWN).flat()
  const actors = [...new Set([step, ...links.map((it) => it.step)])]
  const receivers = actors.flatMap((it) => listPrecedingInputs(steps, it))
  const lines = [
    ...listRestarts([...actors, ...receivers, basis ?? []].flat()),
    ...receivers.flatMap((it) => formatInputs(run, it).map((text) => toLine(it, text))),
    ...(basis ? [toLine(basis, `changed its state on ${basis.inputs.length} votes`)] : []),
    // A step receives before it sends.
    ...links
      .toSorted((a, b) => +a.isSent - +b.isSent)
      .map((it) => toLine(it.step, formatLink(run, it))),
    toLine(step, formatEnd(run, cause, rival))
  ]
  const fromMs = Math.min(...lines.map(({ atMs }) => atMs))
  const during = faults.filter((it) => it.atMs >= fromMs && compareMoments(it, step) < 0)
  const unique = new Map(lines.map((it) => [`${it.stepsBefore} ${it.node} ${it.text}`, it]))
  const ordered = [...unique.values(), ...during.slice(-FAULTS_SHOWN)].sort(compareMoments)
  return [`What led to the step of node ${step.node} at ${step.atMs} ms:`, ...formatLines(ordered)]
}

/** Joins consecutive lines in which nodes do the same, as in "at 5, 9 ms: nodes 3, 1 sent…". */
const formatLines = (lines: ReadonlyArray<Line>): ReadonlyArray<string> => {
  const groups: Array<Array<Line>> = []
  for (const line of lines) {
    const last = groups.at(-1)
    if (line.node !== undefined && last?.[0]?.text === line.text) last.push(line)
    else groups.push([line])
  }
  return groups.map((group) => {
    const { node, text } = group[0]!
    const nodes = `${group.length > 1 ? "nodes" : "node"} ${group.map((it) => it.node).join(", ")}`
    const times = group.map(({ atMs }) => atMs).join(", ")
    return `  at ${times} ms: ${node === undefined ? "fault:" : nodes} ${text}`
  })
}
