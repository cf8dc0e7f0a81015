/** Formats the chains of votes from causes.ts, together with the faults that struck meanwhile. */
import { describeRound } from "../../server/engine/types/protocol.ts"
import { formatLane } from "../../wire/messages/laneKey.ts"
import { stringify } from "../invariants/diff.ts"
import { formatMessage } from "../simulator/adversary/protocolObserver.ts"
import { formatNodes } from "../simulator/network/endpoints.ts"
import type { HandlerStep, StepVote } from "../simulator/replica/stepLog.ts"
import type { SimulationRun } from "../simulator/run/simulateOptions.ts"
import type { Cause } from "./causes.ts"

const VOTES_SHOWN = 10
const FAULTS_SHOWN = 4
const VALUE_CHARS_MAX = 120

interface Line {
  readonly atMs: number
  readonly text: string
}

const getEpoch = ({ epochs }: SimulationRun, node: number) =>
  epochs.findLast(({ plan }) => plan.system.rank(node) >= 0)!

/** Identifies a vote without its value, as in "commit of round 3 in slots/7". */
export const formatVote = (run: SimulationRun, { from, phase, at }: StepVote): string => {
  const { plan, checkers } = getEpoch(run, from)
  return formatMessage(phase, at, plan.system, (lane, index) =>
    checkers.formatInstance(lane, index)
  )
}

/** Abbreviates long byte strings first, so that the other fields remain visible. */
const formatValue = (value: unknown): string => {
  const text = stringify(value).replace(/(0x[\da-f]{6})[\da-f]{4,}([\da-f]{4})/g, "$1…$2")
  return text.length > VALUE_CHARS_MAX ? `${text.slice(0, VALUE_CHARS_MAX)}…` : text
}

const formatSent = (run: SimulationRun, vote: StepVote): string => {
  const to =
    typeof vote.to === "string" || vote.phase.nested?.isLocal
      ? ""
      : ` to ${formatNodes([vote.to ?? []].flat())}`
  return `sent ${formatVote(run, vote)}${to}: ${formatValue(vote.message)}`
}

/** Identifies a vote as the event log does, for the diagram. */
export const toMessageId = (run: SimulationRun, { from, phase, at }: StepVote): string => {
  const { round, key } = describeRound(phase.nested, at, getEpoch(run, from).plan.system)
  return `${formatLane(at.lane)}/${at.index} ${phase.fullName} ${round} ${key}`
}

const formatOutcome = (run: SimulationRun, cause: Cause): string => {
  const { outcome, conflict, step } = cause
  const { hasThrown, outputs } = step
  if (conflict) return formatSent(run, conflict)
  if (hasThrown) return "threw"
  if (outcome?.kind === "apply")
    return `decided ${formatValue(outcome.items.map((it) => it.command))}`
  if (outcome?.kind === "reply") return `replied ${formatValue(outcome.message)}`
  if (outcome?.kind === "read") return "replied from its state machine"
  return outputs.length > 0 ? outputs.map((it) => formatSent(run, it)).join(", and ") : "ran"
}

export const formatCause = (
  run: SimulationRun,
  cause: Cause,
  faults: ReadonlyArray<Line>
): ReadonlyArray<string> => {
  const { step, basis, votes } = cause
  const earlier = votes.filter(({ atMs }) => atMs <= step.atMs)
  const groups = Map.groupBy(earlier, (it) => `${formatSent(run, it)} ${it.step?.handler}`)
  const lines = [...groups.values()].slice(0, VOTES_SHOWN).map((group): Line => {
    const [first] = group.sort((a, b) => a.atMs - b.atMs)
    const senders = formatNodes([...new Set(group.map(({ from }) => from))])
    const isByzantine = group.every(({ from }) => run.strategies.has(from))
    const origin = first!.step?.handler ?? (isByzantine ? "the adversary" : "an Effect")
    return { atMs: first!.atMs, text: `${senders} (${origin}) ${formatSent(run, first!)}` }
  })
  const fromMs = Math.min(step.atMs, ...lines.map(({ atMs }) => atMs))
  const during = faults.filter(({ atMs }) => atMs >= fromMs && atMs <= step.atMs)
  const struck = during.slice(-FAULTS_SHOWN).map((it) => ({ ...it, text: `fault: ${it.text}` }))
  const toLine = ({ atMs, node, handler }: HandlerStep, deed: string): Line => ({
    atMs,
    text: `node ${node} (${handler}) ${deed}`
  })
  const changed = basis ? [toLine(basis, `changed its state on ${basis.inputs.length} votes`)] : []
  const ordered = [...lines.reverse(), ...changed, ...struck].sort((a, b) => a.atMs - b.atMs)
  const last = toLine(step, formatOutcome(run, cause))
  return [
    `What led to the step of node ${step.node} at ${step.atMs} ms:`,
    ...[...ordered, last].map(({ atMs, text }) => `  at ${atMs} ms: ${text}`)
  ]
}

/** Shows where a stalled group has stopped. */
export const formatLastVotes = (
  run: SimulationRun,
  steps: ReadonlyArray<HandlerStep>
): ReadonlyArray<string> => {
  const lines = run.correct.flatMap((node) => {
    const step = steps.findLast((it) => it.node === node && it.outputs.length > 0)
    if (step === undefined) return []
    const sent = formatSent(run, step.outputs.at(-1)!)
    return `  at ${step.atMs} ms: node ${node} (${step.handler}) ${sent}`
  })
  return lines.length === 0 ? [] : ["The last message of each correct node:", ...lines]
}
