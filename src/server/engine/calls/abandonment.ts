/**
 * The notices with which a node informs its peers that it has abandoned a call.
 *
 * A peer may need this node's vote, and could not otherwise tell that it will never come. The call
 * may also finish without it, so the peer reports a gap only if the call stays open for a while.
 *
 * Invariant: a notice is in the sent log, and so is delivered as reliably as a vote.
 */

import { NO_BYTES } from "../../../base/bytes.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import { RankSet } from "../../../base/rankSet.ts"
import { getQuorumValue } from "../../../quorum/QuorumSystem.ts"
import { CALL_INDEX_MAX, formatLane, type LaneKey } from "../../../wire/messages/laneKey.ts"
import {
  ABANDONED_METHOD,
  CALL_TIMEOUT_MS,
  type InstanceRef,
  type PhaseMessage
} from "../../../wire/messages/message.ts"
import type { EngineState } from "../engineState.ts"
import type { PeerProgress } from "../peers/peerProgress.ts"
import type { Instance } from "../voting/lanes.ts"
import { recordGap } from "./gaps.ts"

/** A peer's notice about a call that is unfinished on this node. */
export interface Abandonment {
  readonly notice: PhaseMessage
  /** When the call counts as a gap, or 0 while it is not waiting for votes. */
  dueMs: number
}

/** The `round` of a notice that also covers the session's earlier calls. */
export const AND_EARLIER = 1
/** The `round` of a notice that is passed on. Its sender can still finish the call. */
export const PASSED_ON = 2

/** How many more votes one member may cast than another, for example as a leader. */
const VOTE_RATIO_MAX = 16

export const makeNotice = ({ lane, index }: InstanceRef, sequence: number): PhaseMessage => ({
  kind: "phase",
  sequence,
  lane,
  index,
  method: ABANDONED_METHOD,
  round: 0,
  ackedBelow: 0,
  body: NO_BYTES
})

/** @param options.to the only member that needs the notice. By default, all of them do. */
export const announceAbandoned = (
  state: EngineState,
  call: InstanceRef,
  { round = 0, to }: { readonly round?: number; readonly to?: NodeId } = {}
): void => {
  if (!state.hasCallPhases) return
  const notice: PhaseMessage = {
    ...makeNotice(call, state.sent.last + 1),
    round,
    ...(to !== undefined && { to: [to] })
  }
  state.sent.push(notice)
  state.outbox.log(notice)
}

/** Answers a peer's vote in an expired session with a notice about the whole session. */
export const announceExpired = (state: EngineState, peer: PeerProgress, lane: LaneKey): void => {
  // A correct peer's sessions are all covered long before it reaches this limit.
  if (!peer.notices.tryTake(0, state.atMs)) return state.outbox.count("notice_dropped")
  announceAbandoned(state, { lane, index: CALL_INDEX_MAX }, { round: AND_EARLIER, to: peer.node })
}

/**
 * Answers a vote that this node cannot use. A restart can make a peer forget an earlier notice.
 *
 * A rollback needs a notice for every call, so the rate limit applies only to a peer that sends far
 * more such votes than a correct member does. In a crash group, there is no such peer.
 */
export const announceAgain = (state: EngineState, peer: PeerProgress, call: InstanceRef): void => {
  const { system, peers } = state
  peer.unusableVotes++
  const counts = peers.map(({ rank, unusableVotes }) => [rank, unusableVotes] as const)
  const confirmed = getQuorumValue(system.oneCorrect, system.size, counts) ?? 0
  if (
    peer.unusableVotes <= VOTE_RATIO_MAX * confirmed ||
    peer.repeatedNotices.tryTake(0, state.atMs)
  )
    announceAbandoned(state, call, { to: peer.node })
  else state.outbox.count("notice_dropped")
}

/** Announces that a relayed request has not opened its call. The client's own request still may. */
export const announceRefused = (state: EngineState, rank: number, call: InstanceRef): void => {
  if (!state.hasCallPhases || state.epoch.state === "over") return
  if (state.isFinished(call.lane, call.index)) return
  const relayer = state.peer(state.system.member(rank))
  if (relayer?.notices.tryTake(0, state.atMs) === false) state.outbox.count("notice_dropped")
  else announceAbandoned(state, call)
}

/** Keeps a peer's notice, even if the call has yet to open on this node. */
export const handleAbandoned = (state: EngineState, rank: number, message: PhaseMessage): void => {
  const { abandoned } = state
  const { lane: name, round } = message
  // A member has one notice about a session's earlier calls, because each of them costs a scan.
  const index = round === AND_EARLIER ? 0 : message.index
  if (index > 0 && state.isFinished(name, index)) return
  const earlier = abandoned.at(name, index).find((it) => it.rank === rank)
  if (earlier !== undefined) abandoned.remove(earlier)
  // The body would keep its frame in memory.
  const notice = { ...message, body: NO_BYTES }
  const dueMs = earlier?.message.dueMs ?? 0
  abandoned.add({ name, index, rank, bytes: 0, message: { notice, dueMs } })
  for (const overflow of abandoned.evictOverflow(rank)) {
    const instance = findAwaited(state, overflow.notice)
    if (instance === undefined) state.outbox.count("notice_dropped")
    else report(state, instance)
  }
}

/** Returns an open call that a notice covers, and that has not been reported yet. */
export const findAwaited = (
  { sessions }: EngineState,
  { lane, index, round }: PhaseMessage
): Instance | undefined => {
  const open = sessions.get(lane)?.open
  const covered = round === AND_EARLIER ? (open?.values() ?? []) : [open?.get(index)]
  return covered.find((it) => it?.isDeserted === false && it.index <= index)
}

/** Reports a gap for each call that has waited too long since a peer abandoned it. */
export const reportAbandoned = (state: EngineState): void => {
  const { abandoned, sessions, atMs } = state
  for (const entry of abandoned.all()) {
    const { name, index, message } = entry
    const instance = findAwaited(state, message.notice)
    const oldest = index || (sessions.get(name)?.lowest ?? 1)
    if (oldest > message.notice.index || state.isFinished(name, oldest)) abandoned.remove(entry)
    else if (instance === undefined || instance.postponed !== undefined) message.dueMs = 0
    else if ((message.dueMs ||= atMs + CALL_TIMEOUT_MS) <= atMs) {
      message.dueMs = 0
      report(state, instance)
    }
  }
}

/**
 * Reports a gap for each call that has waited too long since the peers finished it. They send no
 * notice, but may run a version that ends the call before a phase for which this node waits.
 */
export const reportOvertaken = (state: EngineState): void => {
  const { sessions, system, peers, atMs } = state
  for (const { open } of sessions.table.values()) {
    for (const instance of open.values()) {
      const votes = instance.isDeserted || instance.postponed ? [] : instance.sentMessages()
      const finished = peers.flatMap((peer) => (hasFinished(peer, votes) ? peer.rank : []))
      if (finished.length === 0 || !system.blocking.has(RankSet.of(system.size, finished)))
        instance.overtakenMs = undefined
      else if ((instance.overtakenMs ??= atMs) + CALL_TIMEOUT_MS <= atMs)
        report(state, instance, "its peers have finished")
    }
  }
}

const hasFinished = ({ node, up, outbound }: PeerProgress, votes: ReadonlyArray<PhaseMessage>) =>
  up &&
  votes.some(({ sequence, to }) => sequence <= outbound.finished && to?.includes(node) !== false)

/**
 * Reports a gap, and passes the notice on. This node's next vote may depend on the missing one, and
 * a peer that waits for it may have had no notice of its own.
 */
const report = (state: EngineState, instance: Instance, cause = "a peer has given up on"): void => {
  const { lane, index } = instance
  instance.isDeserted = true
  if (state.epoch.state !== "over")
    announceAbandoned(state, { lane: lane.key, index }, { round: PASSED_ON })
  const call = `${formatLane(lane.key)}/${index}`
  recordGap(state, `${cause} call ${call}, which is undecided`)
}
