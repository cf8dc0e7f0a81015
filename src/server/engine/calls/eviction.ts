/**
 * Frees memory that would otherwise stay in use forever: the replies to clients that have left, and
 * calls that can never finish, for example because their request reached too few nodes.
 *
 * Invariants:
 * - A client loses calls only while its own account is full, and only if that frees a good part.
 * - A call with a pending Effect is never evicted, and one with this node's vote is evicted last.
 */

import { NO_BYTES } from "../../../base/bytes.ts"
import { OVERHEAD } from "../../../base/memory.ts"
import { RankSet } from "../../../base/rankSet.ts"
import type { EngineState } from "../engineState.ts"
import type { FinalReply } from "../types/reply.ts"
import type { Instance } from "../voting/lanes.ts"
import { interrupt } from "./calls.ts"
import { BACKLOG_MS, giveUp, trimRecords } from "./replies.ts"
import { getCallBytes, type Session } from "./sessions.ts"

export const EVICTED: FinalReply = {
  code: "outcome_unknown",
  detail: "call was evicted before it finished, because the client's account is full",
  body: NO_BYTES
}

/** Makes room in the full accounts, if the node has refused any work since the last time. */
export const evictCalls = (state: EngineState): void => {
  const { atMs, limits, sessions, memory, epoch } = state
  if (isCutOff(state)) state.cutOffMs = atMs
  const refusals = memory.takeRefusals()
  if (refusals === undefined) return
  const latestMs = atMs - limits.sessionEvictAgeMs
  const isFull = (client: string, slack = 0) => {
    // One huge request must not make a shared account count as full.
    const wanted = Math.min(refusals.get(client) ?? 0, getCallBytes(limits.bodyBytesMax))
    return !memory.hasRoom(client, "new", wanted + slack)
  }
  const isCrowded = 2 * memory.freeBytes < memory.capacity
  for (const session of sessions.all()) {
    const isIdle = session.usedMs <= latestMs || epoch.state === "over"
    // One slow call keeps a busy client from acknowledging the replies to all later calls.
    const isStalled = isIdle || session.ackedMs <= latestMs
    if ((isIdle && isCrowded) || (isStalled && isFull(session.account))) session.deleteReplies()
    trimRecords(state, session)
    for (const { index, client, dueMs } of session.running.values())
      if (dueMs > 0 && dueMs <= latestMs && isFull(client)) evict(state, session, index)
  }
  if (state.cutOffMs > latestMs) return
  const open = [...sessions.table.values()].flatMap((session) =>
    session.open.values().map((instance) => ({ session, instance }))
  )
  for (const [client, calls] of Map.groupBy(open, ({ instance }) => instance.payer)) {
    if (!isFull(client)) continue
    const held = memory.getHeld(client)
    const blocksVotes = !memory.hasRoom(client, "started", sessions.instanceBytes)
    const stale = calls.filter((it) => isStale(state, it, blocksVotes))
    if (4 * stale.reduce((sum, { instance }) => sum + getBytes(instance), 0) < held) continue
    const withVotesLast = stale.toSorted((a, b) => countVoted(a.instance) - countVoted(b.instance))
    // Free more than the refused work needs, or the client would be refused again at once.
    for (const { session, instance } of withVotesLast)
      if (isFull(client, held / 8)) evict(state, session, instance.index)
  }
}

/** A node without a quorum could not use the room, and may learn the decisions when it returns. */
const isCutOff = ({ hasCallPhases, epoch, system, peers, rank }: EngineState): boolean => {
  if (!hasCallPhases || epoch.state !== "active") return false
  const connected = [rank, ...peers.flatMap((peer) => (peer.up ? peer.rank : []))]
  return !system.quorum.has(RankSet.of(system.size, connected))
}

/**
 * Returns true if the call has been unawaited or deserted for `sessionEvictAgeMs`.
 * @param blocksVotes whether the account is too full to learn decisions. A call is then stale
 * whatever its deadline, because the client could otherwise keep the node from ever learning one.
 */
const isStale = (
  { atMs, limits, machines }: EngineState,
  { session, instance }: { readonly session: Session; readonly instance: Instance },
  blocksVotes: boolean
): boolean => {
  const { call, postponed, index } = instance
  const latestMs = atMs - limits.sessionEvictAgeMs
  if (postponed !== undefined) return false
  if (call !== undefined) {
    if (call.dueMs > 0 && call.dueMs <= latestMs) return true
    // A call to a state machine is never stuck in a live group. Evicting it would also hide it from
    // the timer that replaces a faulty leader.
    if (call.number > 0 && machines.has(call.method.protocol.id)) return false
    if (index >= session.ackedBelow && !blocksVotes && !instance.isDeserted) return false
  }
  const isCatchingUp = call === undefined && !blocksVotes
  return (instance.crowdedSinceMs ??= atMs) <= (isCatchingUp ? atMs - BACKLOG_MS : latestMs)
}

const getBytes = ({ bytes, call }: Instance): number => {
  if (call === undefined) return bytes
  return bytes + getCallBytes(call.bytes) + (call.token === 0 ? 0 : OVERHEAD.handler)
}

const countVoted = (instance: Instance): number => Math.min(1, instance.sentMessages().length)

const evict = (state: EngineState, session: Session, index: number): void => {
  const call = session.call(index)
  const hasVotes = (session.open.get(index)?.votes.length ?? 0) > 0
  // A rejected attempt has had no effect, so the next one can simply open the call again.
  if (call?.isRejected === true && !hasVotes) return void session.close(index, false)
  if (call !== undefined) interrupt(state, call)
  state.outbox.count("abandoned")
  giveUp(state, session, index, EVICTED, "its client's account is full")
}
