/**
 * View changes: the nodes replace a primary that does not serve them.
 * @source Castro and Liskov, OSDI 1999, section 4.4
 */
import type { ReadOnly } from "quorate"
import { installed, settle, stateIn } from "./checkpoints.ts"
import { batched } from "./ordering.ts"
import { paceAfter, paceExpected } from "./pace.ts"
import { isProven, shortest, viewFrom } from "./proofs.ts"
import { isEarly, type On, primaryOf, type State, type When } from "./state.ts"
import { advanceTimer, hasExpired, startTimer } from "./viewTimer.ts"

/**
 * After a change of members a node begins with the last state of the epoch before. It vouches for
 * that state, which new members need, and with which view changes begin.
 */
export const booted =
  (lookMs: number): When =>
  (context) => {
    const { state, lanes, set, arm, wait } = context
    const hasBegun = state.batches.size > 0 || state.stable !== undefined
    const isInherited = lanes.slots.applied > 0 && !hasBegun
    const timer = set.timer(startTimer(state.view, state.active))
    return [timer, arm("look", lookMs), isInherited ? installed(context) : wait].flat()
  }

/** Returns the proofs that the node shows when it leaves for another view. */
const shownFor = (view: number, { prepared, stable }: ReadOnly<State>) => ({
  view,
  prepared: [...prepared].sort(([a], [b]) => a - b).map(([, certificate]) => certificate),
  ...(stable && { stable })
})

type Leaving = Pick<Parameters<When>[0], "state" | "system" | "report">

/** Logs and counts a view change against the primary that the replica is leaving. */
const reportLeaving = ({ state, system, report }: Leaving, next: number, why: string) => {
  const peer = primaryOf(state.view, system)
  const detail = `leaving view ${state.view} (primary: node ${peer}) for view ${next}; ${why}`
  return report("view change", detail, { peer })
}

/**
 * Runs every `lookMs`. A replica that is behind starts a state transfer. Any other replica relays
 * late calls to the primary, and leaves the view when the timer of viewTimer.ts expires.
 */
export const look =
  (lookMs: number): When =>
  ({ state, system, self, lanes: { slots }, calls, report, ...say }) => {
    const { view, active, offered } = state
    const { applied } = slots
    // The primary owes all calls that fit a batch. To serve one after the other would be too slow.
    const { requests, last } = batched(calls.after(0), say.bodyBytesMax)
    const isBehind = offered !== undefined && offered.index > applied
    // A primary is not to blame while this replica is behind, or until a quorum joins its view.
    const isToBlame = !isBehind && (active || state.gathered >= view)
    const seen = { view, active, oldestCall: calls.oldest?.number, lastCall: isToBlame ? last : 0 }
    const timer = advanceTimer(state.timer, seen)
    const expected = view > state.timer.view ? paceExpected(state.pace) : state.pace
    // Throughput is compared only at the base timeout, because a backoff indicates a slow network.
    const pace = paceAfter(expected, calls.ended, isBehind || timer.backoff > 0 ? 0 : calls.count)
    const steps = [
      say.set.timer(timer),
      say.set.pace(pace),
      say.set.lastApplied(applied),
      say.arm("look", lookMs)
    ]
    if (isBehind) return state.lastApplied === applied ? [...steps, say.fetch(offered)] : steps
    const primary = primaryOf(view, system)
    const isLate = hasExpired(timer, say.isConnected(primary))
    if (isLate || (active && pace.slow)) {
      const left = say.store.leftFor(view + 1)
      const why = isLate ? "requests timed out" : "its throughput is too low"
      const reported = reportLeaving({ state, system, report }, view + 1, why)
      return [...steps, left, reported, say.forward.viewChange(shownFor(view + 1, state))]
    }
    // Relays back off exponentially: they follow the first, second and fourth late look, and so on.
    if (!Number.isInteger(Math.log2(timer.waited)) || !active || primary === self) return steps
    const number = state.relayed + 1
    const relayed = say.store.relayed(number)
    return [...steps, relayed, say.forward.relay({ number, requests }, { to: primary })]
  }

const views = { lane: "views", index: () => 1, round: (m: { view: number }) => m.view } as const

export const viewChange: On<"viewChange"> = {
  ...views,
  valid: ({ message, system }) => isProven(system, message),
  agreeOn: () => true,
  each: ({ votes, round, state, system, self, bodyBytesMax, set, store, forward, report }) => {
    // A correct node has left, so this one follows before its own look.
    const joins = votes.reached(system.oneCorrect)
    if (joins > state.view) {
      const left = store.leftFor(joins)
      const reported = reportLeaving({ state, system, report }, joins, "other replicas have left")
      return [left, reported, forward.viewChange(shownFor(joins, state))]
    }
    const { view, active } = state
    const reached = votes.reached(system.quorum)
    if (active || reached < view) return []
    const gathered = set.gathered(reached)
    if (round !== view || primaryOf(view, system) !== self || !votes.agreed(system.quorum))
      return gathered
    const { certificate: changes, bytes } = shortest(votes.certificate, system)
    // A faulty node's change may fill a message. All correct nodes send one that is shorter.
    return bytes > bodyBytesMax ? gathered : [gathered, forward.newView({ view, changes })]
  }
}

export const newView: On<"newView"> = {
  ...views,
  valid: ({ message, author, system }) => author === primaryOf(message.view, system),
  each: ({ message, state, system, lanes: { slots }, ...say }) => {
    const { view } = message
    if (!isEarly(state, view)) return say.ignore("the view has begun, or is over")
    const begins = viewFrom(system, message)
    if (begins === undefined) return say.ignore("changes that prove no view")
    const { stable } = begins
    const steps = [say.store.begun(begins.view)]
    // A node that was away may have missed the votes for it. It needs the state, and room for the
    // next slots: without its votes the others may have no quorum.
    if (stable === undefined || stable.round <= (state.stable?.round ?? 0)) return steps
    if (stable.round <= slots.applied) return [...settle(stable, say), ...steps]
    // The others may have deleted the state of this one since a newer one was offered.
    const isNewer = stable.round > (state.offered?.index ?? 0)
    return isNewer ? [say.set.offered(stateIn(stable)), ...steps] : steps
  }
}
