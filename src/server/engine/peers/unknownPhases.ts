/**
 * Votes in call phases that only another version of the application has: a peer's newer version, or
 * this node's own before a rollback.
 *
 * Invariants:
 * - Such a vote is never a fault, and never delays a later message.
 * - If the node may lose a decision, it reports a gap. A peer that may wait for its vote is told.
 */

import { formatLane } from "../../../wire/messages/laneKey.ts"
import type { PhaseMessage } from "../../../wire/messages/message.ts"
import { announceAgain, makeNotice } from "../calls/abandonment.ts"
import { recordGap } from "../calls/gaps.ts"
import type { Session } from "../calls/sessions.ts"
import type { EngineState } from "../engineState.ts"
import type { PeerProgress } from "./peerProgress.ts"

/** Holding the vote for an upgrade would pin the peer's sent log, so it counts as finished. */
export const skipUnknownVote = (
  state: EngineState,
  peer: PeerProgress,
  message: PhaseMessage,
  isNew: boolean
): void => {
  const { lane, index, method } = message
  state.outbox.count("unknown_phase")
  state.hasCallPhases = true
  const session = state.sessions.get(lane)
  const isDecided = session
    ? session.isFinished(index) && index > session.lastForgotten && !session.abandoned.has(index)
    : state.sessions.wasFinished(lane, index)
  if (isDecided || !isNew) return
  announceAgain(state, peer, message)
  const vote = `node ${peer.node} has voted in call ${formatLane(lane)}/${index}`
  recordGap(state, `${vote} in the phase ${peer.addedPhases.get(method)}, which this node lacks`)
}

const ROLLED_BACK = "it has voted in a phase that its version lacks"

/**
 * Replays a vote of this node as a notice. This version cannot tell whether to sign the vote, and a
 * missing signature is a fault. The call then ends, so that no later version votes in it again.
 */
export const replayUnknownVote = (
  state: EngineState,
  session: Session | undefined,
  vote: PhaseMessage
): void => {
  const { sequence, index, ackedBelow, to } = vote
  state.sent.push({ ...makeNotice(vote, sequence), ...(to && { to }) })
  state.hasCallPhases = true
  if (session === undefined) return
  session.acknowledge(ackedBelow)
  state.stranded.push({ session, index, reason: ROLLED_BACK })
}
