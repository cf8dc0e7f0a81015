/**
 * Tracks how far each node and each learner has advanced, and reports slots that are blocked. A
 * learner's applied index is the highest slot that one of its quorums has decided.
 *
 * These figures can be too high: each node announces its own progress, and a Byzantine leader can
 * get a later slot decided while earlier slots are still undecided. They are therefore used only
 * for timeouts and monitoring, and never to decide a value.
 */
import type { NodeId, ReadOnly } from "quorate"
import { formatAcceptors } from "./describe.ts"
import { type Bits, containsSet, type SetFamily, toBits } from "./learnerGraph.ts"
import { getVotedValues } from "./slot.ts"
import { type Context, getPendingSlot, type On, type State, type Volatile } from "./state.ts"

type StateView = ReadOnly<State & Volatile>

/** A node lags if a quorum is more than this number of slots ahead of it. */
const LAG_SLOTS = 2
/** The interval of {@link audit}, which reports a slot that stays blocked for a whole interval. */
export const AUDIT_MS = 2_000

/** Records that a node has decided a slot. */
export const recordProgress = (
  { state, system, update }: Pick<Context, "state" | "system" | "update">,
  node: NodeId,
  slot: number
) => {
  const rank = system.rank(node)
  return slot > state.progress[rank]! ? [update.progress(state.progress.with(rank, slot))] : []
}

/** A node that restarts, or whose peer fetches a checkpoint, sees no `Decide` for those slots. */
export const reach: On<"reach"> = {
  lane: "progress",
  index: () => 1,
  round: (m) => m.slot,
  each: (context) => recordProgress(context, context.author, context.round)
}

const getNodesAt = ({ progress }: StateView, slot: number): Bits =>
  toBits(progress.flatMap((decided, rank) => (decided >= slot ? rank : [])))

export const isLagging = (state: StateView, rank: number): boolean =>
  containsSet(
    state.graph.quorums[state.learner]!,
    getNodesAt(state, state.progress[rank]! + LAG_SLOTS + 1)
  )

const getQuorumIndex = (state: StateView, quorum: SetFamily): number =>
  Math.max(...state.progress.filter((slot) => containsSet(quorum, getNodesAt(state, slot))))

/** Returns the applied index of each learner, by name. */
export const learnerIndexes = ({ state }: { readonly state: StateView }) =>
  Object.fromEntries(
    [...state.quorums].map(([name, quorum]) => [name, getQuorumIndex(state, quorum)])
  )

/** Returns why this node has not decided the slot that it is waiting for. */
const describeBlockage = ({ state, clock }: Context, slot: number): string => {
  const { waiting } = state
  if (waiting === undefined) return "no live quorum has confirmed the last checkpoint"
  if (clock.uptimeMs > waiting.untilMs + AUDIT_MS / 2)
    return `no live quorum has joined the request for ballot ${waiting.ballot + 1}`
  const open = state.open.get(slot)
  const values = open === undefined ? 0 : getVotedValues(open.slot).length
  const ballots = waiting.ballot === 1 ? "1 ballot" : `${waiting.ballot} ballots`
  return values > 1
    ? `conflicting votes for ${values} values after ${ballots}`
    : `${ballots} timed out`
}

/**
 * Reports every learner whose applied index is still below `due`, and schedules the next audit.
 *
 * @param due the slot that this node was waiting for at the previous audit, or its applied index at
 * that time if it was not waiting
 */
export const audit = (context: Context, due = 0) => {
  const { state, lanes, report, setTimer } = context
  const pending = getPendingSlot(context)
  const blocked = Object.entries(learnerIndexes(context)).flatMap(([learner, index]) => {
    if (index >= due) return []
    if (due === pending)
      return `learner "${learner}" at slot ${due}: ${describeBlockage(context, due)}`
    if (index >= lanes.slots.applied) return []
    const nodes = formatAcceptors(state.graph, getNodesAt(state, index + 1))
    const cause = `no live quorum; only {${nodes}} have applied it`
    return `learner "${learner}" at slot ${index + 1}: ${cause}`
  })
  const rearm = setTimer("audit", AUDIT_MS, pending ?? lanes.slots.applied)
  return blocked.length === 0 ? rearm : [report("slot blocked", blocked.join("; ")), rearm]
}
