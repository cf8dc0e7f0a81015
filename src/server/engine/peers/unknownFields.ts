/**
 * Votes in a client's call that set a field which only a newer version of the application has.
 *
 * The decoder drops such a field. This node would therefore act on a different value than its peers
 * have decided, and its own votes would not match theirs. The votes still count, but the node
 * reports a gap, and announces that its peers cannot rely on it in the call.
 *
 * Invariant: Byzantine members alone cannot cause this by padding their votes. A value that is
 * decided has enough correct voters.
 */

import { RankSet } from "../../../base/rankSet.ts"
import { tryOrUndefined } from "../../../base/tryOrUndefined.ts"
import { formatLane } from "../../../wire/messages/laneKey.ts"
import { announceAbandoned } from "../calls/abandonment.ts"
import { recordGap } from "../calls/gaps.ts"
import type { EngineState } from "../engineState.ts"
import type { ReceivedVote } from "../handlers/method.ts"

/** Call this before a peer's vote in a session is counted. */
export const checkFields = (state: EngineState, vote: ReceivedVote): void => {
  const { method, instance, voteSet, rank, message, envelope } = vote
  const { oneCorrect, size } = state.system
  const earlier = instance.newerVoters
  // Equal votes share their decoded message, so the usual case needs no encoding.
  if (earlier === undefined ? voteSet.last?.decoded === message : oneCorrect.has(earlier)) return
  const known = tryOrUndefined(() => method.spec.input.encode(message))
  if (known === undefined || known.length >= envelope.body.length) return
  const voters = (instance.newerVoters ??= new RankSet(size))
  voters.add(rank)
  if (!oneCorrect.has(voters)) return
  announceAbandoned(state, envelope)
  const call = `${formatLane(envelope.lane)}/${envelope.index}`
  recordGap(state, `the votes in call ${call} set a field of ${method.spec.fullName} that it lacks`)
}
