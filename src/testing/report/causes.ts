/**
 * Traces a violation back through the votes that led to it.
 *
 * The trace starts at the steps that the violation names, such as two conflicting decisions. A step
 * follows from the votes that its handler received, and each of those from a step of its sender. A
 * hook or a timer receives no votes, so it follows from the node's last change of state in the same
 * round, such as the quorum that elected it, and from the node's last inputs. A step that fails has
 * usually met bad state, and a call's handler may reply from the state, so these also follow from
 * the last quorum that changed the node's state.
 */
import { describeRound, isPerNode } from "../../server/engine/types/protocol.ts"
import type { LoggedEvent } from "../../telemetry/eventLog.ts"
import { formatLane } from "../../wire/messages/laneKey.ts"
import { toCallKey } from "../invariants/callKey.ts"
import { stringify } from "../invariants/diff.ts"
import type { Violation } from "../linearizability/propertyViolation.ts"
import {
  type HandlerStep,
  type Outcome,
  type StepVote,
  toPositionKey,
  toValueKey
} from "../simulator/replica/stepLog.ts"
import type { SimulationRun } from "../simulator/run/simulateOptions.ts"

/** A vote, with the step that sent or received it. */
export interface Link {
  readonly step: HandlerStep
  readonly vote: StepVote
  /** False if no handler sent the vote, because it came from the adversary or an Effect. */
  readonly isSent: boolean
}

interface Start {
  readonly step: HandlerStep
  /** The message with which the step contradicts another, if that is the violation. */
  readonly conflict?: StepVote
  /** How the step ended the instance that the violation names. */
  readonly outcome?: Outcome
}

export interface Cause extends Start {
  /** The last quorum that changed the node's state, if the step failed or handled a request. */
  readonly basis: HandlerStep | undefined
  /** The votes that led to the step, nearest first. */
  readonly links: ReadonlyArray<Link>
}

/** Enough to reach from a decision back to the election of the leader that proposed it. */
const DEPTH_MAX = 8
const LAST_INPUTS_SHOWN = 2

/** Identifies a vote as the event log does. */
export const toMessageId = (run: SimulationRun, { epoch, phase, at }: StepVote): string => {
  const { round, key } = describeRound(phase.nested, at, run.epochs[epoch - 1]!.plan.system)
  return `${formatLane(at.lane)}/${at.index} ${phase.fullName} ${round} ${key}`
}

const sharesRecipient = ({ to: a }: StepVote, { to: b }: Pick<StepVote, "to">): boolean =>
  typeof a === "string" || typeof b === "string" || [a].flat().some((it) => [b].flat().includes(it))

const isIn = ({ at }: StepVote, instance: string) => toCallKey(at.lane, at.index) === instance

const listSent = (step: HandlerStep): ReadonlyArray<Link> =>
  step.newOutputs.map((vote) => ({ step, vote, isSent: true }))

/** Returns the steps that the same node took earlier. */
const listEarlier = (steps: ReadonlyArray<HandlerStep>, step: HandlerStep) =>
  steps.slice(0, step.stepsBefore).filter((it) => it.node === step.node && it.epoch === step.epoch)

export const findCauses = (
  run: SimulationRun,
  steps: ReadonlyArray<HandlerStep>,
  events: ReadonlyArray<LoggedEvent>,
  violation: Violation
): ReadonlyArray<Cause> => {
  const correct = steps.filter(({ node }) => !run.strategies.has(node))
  return findStarts(correct, violation).map((start) => {
    const { step, outcome, conflict } = start
    const changed = listEarlier(steps, step).findLast(
      (it) => it.changesState && it.inputs.length > 1
    )
    const hasFailed = outcome === undefined && conflict === undefined
    const basis = hasFailed || step.request !== undefined ? changed : undefined
    const earlier = steps.slice(0, step.stepsBefore)
    return { ...start, basis, links: trace(run, earlier, events, [step, basis ?? []].flat()) }
  })
}

const findStarts = (steps: ReadonlyArray<HandlerStep>, violation: Violation): Array<Start> => {
  const { property, nodes = [], instance = "" } = violation
  const own = steps.filter(({ node }) => nodes.includes(node))
  const thrown = property === "handler error" ? own.findLast((it) => it.hasThrown) : undefined
  if (thrown !== undefined) return [{ step: thrown }]
  const isConflict = property === "conflicting message" || property === "P4"
  const found = isConflict ? findConflict(own, instance) : findOutcomes(steps, violation)
  if (found.length > 0) return found
  const last = own.findLast(({ inputs }) => inputs.some((it) => isIn(it, instance))) ?? own.at(-1)
  return last === undefined ? [] : [{ step: last }]
}

/** Finds the last two steps that forwarded different values in one round of the instance. */
const findConflict = (steps: ReadonlyArray<HandlerStep>, instance: string): Array<Start> => {
  const sent = steps.flatMap(listSent).filter(({ vote }) => isIn(vote, instance))
  for (let second = sent.pop(); second !== undefined; second = sent.pop()) {
    const { vote } = second
    const first = sent.findLast(
      (it) =>
        toPositionKey(it.vote) === toPositionKey(vote) &&
        toValueKey(it.vote) !== toValueKey(vote) &&
        (!isPerNode(vote.phase) || sharesRecipient(it.vote, vote))
    )
    if (first) return [first, second].map(({ step, vote }) => ({ step, conflict: vote }))
  }
  return []
}

/** Finds a step that ended the instance, and one that ended it differently, if there is one. */
const findOutcomes = (
  steps: ReadonlyArray<HandlerStep>,
  { nodes = [], instance = "" }: Violation
): Array<Start> => {
  const ends = steps.flatMap((step) => {
    const outcome = step.outcomes.get(instance)
    // The result of an Effect or a read is unknown, so it may differ between any two nodes.
    return outcome ? { step, outcome, result: stringify(outcome.value ?? step.node) } : []
  })
  // A crash may have undone a node's earlier results, and a later step may only repeat a result.
  const named = nodes.flatMap((node) => {
    const own = ends.filter(({ step }) => step.node === node)
    const last = own.at(-1)
    if (last?.outcome.value === undefined) return last ?? []
    const isSame = (it: typeof last) =>
      it.step.boot === last.step.boot &&
      it.outcome.action === last.outcome.action &&
      it.result === last.result
    return own.find(isSame) ?? []
  })
  const candidates = [...named, ...ends]
  const second = candidates.find(({ result }) => result !== candidates[0]!.result)
  return [candidates[0] ?? [], second ?? []].flat()
}

/** Returns the node's last change of state in a round in which a step without votes sends. */
const findGrounds = (steps: ReadonlyArray<HandlerStep>, step: HandlerStep) => {
  const rounds = step.outputs.map(({ at }) => at.round)
  const changes = listEarlier(steps, step).filter(
    ({ changesState, inputs }) => changesState && inputs.some(({ at }) => rounds.includes(at.round))
  )
  return changes.findLast(({ inputs }) => inputs.length > 1) ?? changes.at(-1)
}

/** Returns the steps whose votes and requests explain the step of a hook or a timer. */
export const listPrecedingInputs = (
  steps: ReadonlyArray<HandlerStep>,
  step: HandlerStep
): ReadonlyArray<HandlerStep> => {
  if (step.kind === "method") return []
  const received = listEarlier(steps, step).filter((it) => it.request || it.inputs.length > 0)
  // Several handlers can run for one input.
  const byInput = Map.groupBy(
    received,
    (it) => `${it.atMs} ${it.request?.call} ${it.inputs.map(toPositionKey)}`
  )
  const last = [...byInput.values()].slice(-LAST_INPUTS_SHOWN).map((same) => same.at(-1)!)
  return [findGrounds(steps, step) ?? [], last].flat()
}

const trace = (
  run: SimulationRun,
  steps: ReadonlyArray<HandlerStep>,
  events: ReadonlyArray<LoggedEvent>,
  starts: Array<HandlerStep>
): Array<Link> => {
  const forwards = Map.groupBy(steps.flatMap(listSent), ({ vote }) => toPositionKey(vote))
  const departures = Map.groupBy(
    events.filter((it) => it.kind === "sent"),
    (it) => `${it.at} ${it.lane}/${it.index} ${it.method} ${it.round} ${it.key}`
  )
  const findDeparture = ({ step, vote }: Link) =>
    departures
      .get(`${vote.from} ${toMessageId(run, vote)}`)
      ?.find(({ atMs, to }) => atMs >= step.atMs && sharesRecipient(vote, { to: Number(to) }))
  const findSender = (vote: StepVote, { stepsBefore }: HandlerStep): Link | undefined => {
    const equal = (forwards.get(toPositionKey(vote)) ?? []).filter(
      (it) => it.step.stepsBefore < stepsBefore && toValueKey(it.vote) === toValueKey(vote)
    )
    // A node can also receive a vote for other nodes, as part of a proof.
    const direct = equal.filter((it) => sharesRecipient(it.vote, vote))
    const tries = direct.length > 0 ? direct : equal
    // A crash can lose a vote before it leaves the node, which may then cast it again.
    const leftMs = (tries[0] && findDeparture(tries[0]))?.atMs ?? Number.POSITIVE_INFINITY
    return tries.findLast(({ step }) => step.atMs <= leftMs)
  }
  const isCountedBySender = ({ vote }: Link): boolean =>
    sharesRecipient(vote, { to: vote.from }) &&
    steps.some(
      (step) =>
        step.node === vote.from &&
        step.inputs.some((it) => toPositionKey(it) === toPositionKey(vote))
    )
  /** Returns what a correct node has sent to other nodes at the same position, in other steps. */
  const listRivals = ({ step, vote, isSent }: Link): ReadonlyArray<Link> =>
    (isSent && !run.strategies.has(vote.from) ? forwards.get(toPositionKey(vote))! : [])
      .filter((it) => it.step !== step && `${it.vote.to}` !== `${vote.to}`)
      .filter((it) => findDeparture(it) !== undefined || isCountedBySender(it))
      .flatMap((it) => findSender(it.vote, starts[0]!) ?? [])
  const links: Array<Link> = []
  const seen = new Set(starts)
  for (let [depth, level] = [0, starts]; depth < DEPTH_MAX; depth++) {
    const found = level
      .flatMap((step) => (step.inputs.length > 0 ? step : (findGrounds(steps, step) ?? [])))
      .flatMap((step) =>
        step.inputs.map((vote) => findSender(vote, step) ?? { step, vote, isSent: false })
      )
    links.push(...found, ...found.flatMap(listRivals))
    level = [...new Set(found.flatMap(({ step, isSent }) => (isSent ? step : []))).difference(seen)]
    for (const step of level) seen.add(step)
  }
  return links
}
