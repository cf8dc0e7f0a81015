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
import { formatLane, isSession } from "../../../wire/messages/laneKey.ts"
import type { InstanceRef } from "../../../wire/messages/message.ts"
import { announceAbandoned } from "../calls/abandonment.ts"
import { recordGap } from "../calls/gaps.ts"
import type { EngineState } from "../engineState.ts"
import type { Method, ReceivedVote } from "../handlers/method.ts"
import { tryDecode } from "../types/protocol.ts"

/** Call this before a peer's vote in a session is counted. */
export const checkFields = (state: EngineState, vote: ReceivedVote): void => {
  const { method, instance, voteSet, rank, message, envelope } = vote
  const { oneCorrect, size } = state.system
  const earlier = instance.newerVoters
  // Equal votes share their decoded message, so the usual case needs no encoding.
  if (earlier === undefined ? voteSet.last?.decoded === message : oneCorrect.has(earlier)) return
  if (!hasUnknownFields(method, message, envelope.body)) return
  const voters = (instance.newerVoters ??= new RankSet(size))
  voters.add(rank)
  if (oneCorrect.has(voters)) report(state, method, envelope)
}

/** Checks the votes that the node logged before a rollback: its own, and those of its Effects. */
export const checkLoggedFields = (
  state: EngineState,
  ownVotes: ReadonlyArray<ReceivedVote>
): void => {
  const { system, handlers, pendingEffects } = state
  for (const { method, message, envelope } of ownVotes)
    if (isSession(envelope.lane) && hasUnknownFields(method, message, envelope.body))
      report(state, method, envelope)
  for (const { entry } of pendingEffects.byCall.values()) {
    for (const { method: id, body, voters } of entry.values) {
      const method = handlers.byId.get(id)
      const ranks = voters.map(({ author }) => system.rank(author))
      if (method === undefined || !system.oneCorrect.has(RankSet.of(system.size, ranks))) continue
      const message = tryDecode(method.spec.input, body)
      if (message !== undefined && hasUnknownFields(method, message, body))
        report(state, method, { lane: entry.session, index: entry.index })
    }
  }
}

const hasUnknownFields = ({ spec }: Method, message: object, body: Uint8Array): boolean =>
  (tryOrUndefined(() => spec.input.encode(message)) ?? body).length < body.length

const report = (state: EngineState, { spec }: Method, call: InstanceRef): void => {
  announceAbandoned(state, call)
  const key = `${formatLane(call.lane)}/${call.index}`
  recordGap(state, `the votes in call ${key} set a field of ${spec.fullName} that it lacks`)
}
