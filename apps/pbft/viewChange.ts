/**
 * View changes: the nodes replace a primary that does not serve them.
 * @source Castro and Liskov, OSDI 1999, section 4.4
 */
import type { ReadOnly } from "quorate"
import { installed, settle, stateIn } from "./checkpoints.ts"
import { batched } from "./ordering.ts"
import { paceAfter } from "./pace.ts"
import { isProven, shortest, viewFrom } from "./proofs.ts"
import { isEarly, type On, primaryOf, type State, type When } from "./state.ts"

/**
 * After a change of members a node begins with the last state of the epoch before. It vouches for
 * that state, which new members need, and with which view changes begin.
 */
export const booted =
  (lookMs: number): When =>
  (context) => {
    const { state, lanes, arm, wait } = context
    const hasBegun = state.batches.size > 0 || state.stable !== undefined
    const isInherited = lanes.slots.applied > 0 && !hasBegun
    return [arm("look", lookMs), isInherited ? installed(context) : wait].flat()
  }

/** Returns the proofs that the node shows when it leaves for another view. */
const shownFor = (view: number, { prepared, stable }: ReadOnly<State>) => ({
  view,
  prepared: [...prepared].sort(([a], [b]) => a - b).map(([, certificate]) => certificate),
  ...(stable && { stable })
})

/**
 * The node relays calls that have waited since its last look to the primary. If they still wait at
 * the next look, it leaves the view.
 */
export const look =
  (lookMs: number): When =>
  ({ state, system, self, lanes: { slots }, calls, ...say }) => {
    const { view, awaited, offered, patience } = state
    const { applied } = slots
    const { oldest, ended, count } = calls
    const { requests, last } = batched(calls.after(0), say.bodyBytesMax)
    // The primary owes all calls that fit a batch. To serve one after the other would be too slow.
    const isLate = oldest !== undefined && oldest.number <= awaited.lastCall
    const looks = isLate ? awaited.looks + 1 : 0
    // A new primary can begin once a quorum has left the last view.
    const canServe = state.active || state.gathered >= view
    const lastCall = isLate ? awaited.lastCall : canServe ? last : 0
    // The pace counts looks, which take longer while the node is patient.
    const pace = paceAfter(state.pace, ended, patience === 0 ? count : 0)
    const steps = [
      say.set.awaited({ looks, applied, lastCall, pace }),
      say.arm("look", lookMs * 2 ** patience)
    ]
    // Others are ahead, so this node lacks messages, and the primary is not to blame.
    if (offered !== undefined && offered.round > applied)
      return awaited.applied === applied ? [...steps, say.fetch(stateIn(offered))] : steps
    if (looks > 1 || (state.active && pace.slow)) {
      const left = say.store.leftFor(view + 1)
      return [...steps, left, say.forward.viewChange(shownFor(view + 1, state))]
    }
    const primary = primaryOf(view, system)
    if (looks === 0 || !state.active || primary === self) return steps
    const number = state.relayed + 1
    const relayed = say.store.relayed(number)
    return [...steps, relayed, say.forward.relay({ number, requests }, { to: primary })]
  }

const views = { lane: "views", index: () => 1, round: (m: { view: number }) => m.view } as const

export const viewChange: On<"viewChange"> = {
  ...views,
  valid: ({ message, system }) => isProven(system, message),
  agreeOn: () => true,
  each: ({ votes, round, state, system, self, bodyBytesMax, set, store, forward }) => {
    // A correct node has left, so this one follows before its own look.
    const joins = votes.reached(system.oneCorrect)
    if (joins > state.view) {
      const left = store.leftFor(joins)
      return [left, forward.viewChange(shownFor(joins, state))]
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
    return stable.round > (state.offered?.round ?? 0) ? [say.set.offered(stable), ...steps] : steps
  }
}
