/**
 * Gaps: the occasions on which this node may have missed a decision in a client's call.
 *
 * Storage is bounded, and the group does not wait for a slow node, so a node that falls far enough
 * behind loses calls. It cannot know whether they were decided. It therefore counts a gap, and the
 * operator reconciles the application's data with that of another member.
 *
 * Invariant: whatever makes this node give up on a call, or on votes that it needs, logs a gap in
 * the same record. A call with a pending Effect is judged when that Effect ends.
 */

import type { EngineState } from "../engineState.ts"

export const recordGap = (state: EngineState, reason: string): void => {
  // Decisions in a protocol's own lanes reach a lagging node by state transfer.
  if (!state.booted || !state.hasCallPhases) return
  // A peer's backlog can reveal thousands of lost calls at once.
  if (state.atMs < state.lastGapMs + state.limits.tickMs) return
  forceGap(state, reason)
}

/** Records a gap even before the node has booted, and however recent the last gap is. */
export const forceGap = (state: EngineState, reason: string): void => {
  state.lastGapMs = state.atMs
  addGaps(state, 1, reason)
}

export const inheritGaps = (state: EngineState, epoch: number, count: number): void => {
  addGaps(state, count, `epoch ${epoch} has ended with gaps, or without this node`)
  state.outbox.emit({ kind: "gapsInherited", epoch })
}

const addGaps = (state: EngineState, count: number, reason: string): void => {
  state.gaps += count
  state.outbox.log({ kind: "gaps", count: state.gaps })
  state.outbox.report("gap", `this node may have missed decisions: ${reason}`)
}
