/**
 * Traces a violation back through the votes that led to it.
 *
 * The trace starts at the steps that the violation names, such as two conflicting decisions. A step
 * follows from the votes that its handler received, and each of those from a step of its sender. A
 * hook or a timer receives no votes, so it follows from the node's last change of state in the same
 * round, such as the quorum that elected it. A step that fails has usually met bad state, so it
 * also follows from the last quorum that changed the node's state.
 */
import type { NodeId } from "../../base/NodeId.ts"
import type { Directive, Position } from "../../server/engine/types/directive.ts"
import { toCallKey } from "../invariants/callKey.ts"
import type { Violation } from "../linearizability/propertyViolation.ts"
import type { HandlerStep, StepVote } from "../simulator/replica/stepLog.ts"

/** A vote, with the step that sent it. Effects and the adversary send votes without a step. */
export interface TracedVote extends StepVote {
  readonly atMs: number
  readonly step: HandlerStep | undefined
}

export interface Cause {
  readonly step: HandlerStep
  /** The message with which the step contradicts another, if that is the violation. */
  readonly conflict: StepVote | undefined
  /** The directive with which the step ended an instance that the violation names. */
  readonly outcome: Directive | undefined
  /** The last quorum that changed the node's state, if the step itself failed. */
  readonly basis: HandlerStep | undefined
  /** The votes that led to the step, nearest first. */
  readonly votes: ReadonlyArray<TracedVote>
}

/** Enough to reach from a decision back to the election of the leader that proposed it. */
const DEPTH_MAX = 8

const toInstance = ({ lane, index }: Position): string => toCallKey(lane, index)
const isAt = (a: StepVote, b: StepVote): boolean =>
  a.phase.name === b.phase.name &&
  toInstance(a.at) === toInstance(b.at) &&
  a.at.round === b.at.round
const isSentTo = ({ to }: StepVote, node: NodeId): boolean =>
  typeof to === "string" || [to].flat().includes(node)

export const findCauses = (
  steps: ReadonlyArray<HandlerStep>,
  violation: Violation,
  isStall: boolean,
  correct: (node: NodeId) => boolean
): ReadonlyArray<Cause> =>
  findStarts(
    steps.filter(({ node }) => correct(node)),
    violation,
    isStall
  ).map((start) => {
    const { results } = start.step
    const [outcome] = [violation.instance ?? "", ...results.keys()].flatMap(
      (it) => results.get(it) ?? []
    )
    const changed = steps
      .slice(0, steps.indexOf(start.step))
      .findLast((it) => it.node === start.step.node && it.changesState && it.inputs.length > 1)
    const basis = outcome === undefined && start.conflict === undefined ? changed : undefined
    return { ...start, outcome, basis, votes: trace(steps, [start.step, basis ?? []].flat()) }
  })

const findStarts = (
  steps: ReadonlyArray<HandlerStep>,
  { nodes = [], instance }: Violation,
  isStall: boolean
): ReadonlyArray<Pick<Cause, "step" | "conflict">> => {
  const instances = [instance ?? []].flat()
  const thrown = steps.findLast(({ hasThrown, node }) => hasThrown && nodes.includes(node))
  if (thrown !== undefined) return [{ step: thrown, conflict: undefined }]
  if (isStall) return []
  const own = steps.filter(({ node }) => nodes.includes(node))
  const sent = own.flatMap((step) =>
    step.outputs.flatMap((conflict) =>
      instances.includes(toInstance(conflict.at)) ? { step, conflict } : []
    )
  )
  const isSame = ({ phase, message }: StepVote, other: StepVote) =>
    phase.input.encode(message).join() === phase.input.encode(other.message).join()
  for (const second of nodes.length === 1 ? sent.toReversed() : []) {
    const first = sent.find(({ conflict }) => isAt(conflict, second.conflict))!
    if (!isSame(first.conflict, second.conflict)) return [first, second]
  }
  // If the violation names fewer than two nodes, add the first step that ended each instance.
  const ending = steps.filter(({ results }) => instances.some((it) => results.has(it)))
  const named = nodes.flatMap((node) => ending.findLast((it) => it.node === node) ?? [])
  const others = instances.flatMap((it) => ending.find(({ results }) => results.has(it)) ?? [])
  const found = [...new Set([...named, ...others])].slice(0, 2)
  return (found.length > 0 ? found : own.slice(-1)).map((step) => ({ step, conflict: undefined }))
}

const trace = (
  steps: ReadonlyArray<HandlerStep>,
  starts: Array<HandlerStep>
): Array<TracedVote> => {
  const byNode = Map.groupBy(steps, ({ node }) => node)
  const listInputs = (step: HandlerStep): ReadonlyArray<StepVote> => {
    if (step.inputs.length > 0) return step.inputs
    const rounds = step.outputs.map(({ at }) => at.round)
    const own = byNode.get(step.node)!
    const earlier = own
      .slice(0, own.indexOf(step))
      .filter(
        ({ changesState, inputs }) =>
          changesState && inputs.some(({ at }) => rounds.includes(at.round))
      )
    return (earlier.findLast(({ inputs }) => inputs.length > 1) ?? earlier.at(-1))?.inputs ?? []
  }
  /** Returns what a vote's sender has sent to other nodes at the same position, in other steps. */
  const listRivals = (vote: TracedVote): ReadonlyArray<TracedVote> =>
    (vote.step === undefined ? [] : byNode.get(vote.from)!).flatMap((step) =>
      step.outputs
        .filter((it) => step !== vote.step && isAt(it, vote) && `${it.to}` !== `${vote.to}`)
        .map((it) => ({ ...it, step, atMs: step.atMs }))
    )
  const votes: Array<TracedVote> = []
  const seen = new Set(starts)
  for (let [depth, level] = [0, starts]; depth < DEPTH_MAX; depth++) {
    const found = level.flatMap((receiver) =>
      listInputs(receiver).map((vote): TracedVote => {
        const isVote = (it: StepVote) => isAt(it, vote) && isSentTo(it, receiver.node)
        const step = byNode.get(vote.from)?.find(({ outputs }) => outputs.some(isVote))
        const sent = step !== undefined && step.atMs <= receiver.atMs ? step : undefined
        const { to = receiver.node } = sent?.outputs.find(isVote) ?? {}
        return { ...vote, to, step: sent, atMs: (sent ?? receiver).atMs }
      })
    )
    votes.push(...found, ...found.flatMap(listRivals))
    level = [...new Set(found.flatMap(({ step }) => step ?? [])).difference(seen)]
    for (const step of level) seen.add(step)
  }
  return votes
}
