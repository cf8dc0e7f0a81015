/**
 * The commands with which a node's operator retries Effects and discards calls.
 *
 * Invariant: a discard is logged at once, together with its gap, because a node whose Effects crash
 * it may never reach a quorum. The call itself ends once the node has booted.
 */

import { formatLane } from "../../../wire/messages/laneKey.ts"
import type { EngineState } from "../engineState.ts"
import type { CallRef } from "../types/reply.ts"
import { endStep, interruptPending, startDueEffects } from "../voting/pendingEffects.ts"
import { interrupt } from "./calls.ts"
import { forceGap } from "./gaps.ts"
import { giveUpStranded } from "./replies.ts"

export type OperatorAction = "retry" | "discard"

/** The name under which the WAL records a discard as the call's last step. */
export const DISCARDED_STEP = "discarded"

/** Returns what an operator may do with a call. */
export const listActions = (state: EngineState, call: CallRef): ReadonlyArray<OperatorAction> => {
  const pending = state.pendingEffects.get(call)
  if (pending !== undefined) return state.pendingEffects.isHeld(pending) ? [] : ["retry", "discard"]
  const instance = state.sessions.get(call.session)?.open.get(call.index)
  if (instance === undefined || instance.endedSteps?.includes(DISCARDED_STEP) === true) return []
  // A call that a lane orders would execute on this node nevertheless.
  return (instance.call?.method.protocol ?? state).hasCallPhases ? ["discard"] : []
}

/** Ignores the calls for which the action is not allowed. */
export const handleOperator = (
  state: EngineState,
  action: OperatorAction,
  calls: ReadonlyArray<CallRef>
): void => {
  // Otherwise, an Effect that the node has not considered yet would be parked after its retry.
  if (action === "retry") startDueEffects(state)
  for (const call of calls) {
    if (!listActions(state, call).includes(action)) continue
    const pending = state.pendingEffects.get(call)
    if (pending !== undefined) interruptPending(state, pending)
    if (action === "retry") pending!.dueMs = state.atMs
    else discard(state, call)
  }
  startDueEffects(state)
}

const discard = (state: EngineState, call: CallRef): void => {
  const open = state.sessions.get(call.session)?.call(call.index)
  if (open !== undefined) interrupt(state, open)
  endStep(state, call, DISCARDED_STEP)
  forceGap(state, `an operator discarded call ${formatLane(call.session)}/${call.index}`)
  strandDiscarded(state, call)
  if (state.booted) giveUpStranded(state)
}

export const strandDiscarded = (state: EngineState, { session: key, index }: CallRef): void => {
  const session = state.sessions.get(key)
  if (session !== undefined)
    state.stranded.push({ session, index, reason: "an operator discarded it" })
}
