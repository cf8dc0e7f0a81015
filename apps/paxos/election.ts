/**
 * Leader election for Multi-Paxos: failure detection, pre-vote, catch-up and leadership transfer.
 *
 * Paxos is safe no matter which nodes start a ballot, but it makes progress only while a single
 * leader is left undisturbed. This file decides when a node sends `Prepare`. Ordinary heartbeats
 * are not enough, because a leader may be able to reach its followers without receiving their
 * replies. A timeout alone is not enough either, because a partitioned node would keep raising its
 * ballot and then depose a healthy leader when it reconnects.
 *
 * Nodes therefore monitor their applied index, and a leader with no commands proposes no-ops to
 * keep that index advancing. A node whose index has stalled runs a pre-vote: it asks its peers
 * whether they have stalled too. It starts a ballot only if an "elect" quorum (the quorum of phase
 * 1) says so. Since the node may simply have fallen behind, its peers also respond with the slots
 * that it is missing, or with a snapshot. The time in which a large proposal arrives is no stall.
 *
 * Invariants:
 * - A node sends `Prepare` in only three cases: it has won a pre-vote, the leader has stepped down
 *   in its favor, or it was the leader and must overtake a higher ballot.
 * - A nonzero `transferBallot` overrides the old leader's lease. It is sent only after that leader
 *   has persisted a promise for the ballot, and so can no longer serve lease reads. See lease.ts.
 * - A node's pre-vote numbers strictly increase, even across restarts.
 *
 * @source Ongaro, Consensus: bridging theory and practice, 2014, section 9.6 (pre-vote)
 */
import { Ballot, type NodeId, type QuorumSystem, type ReadOnly } from "quorate"
import { Commands, Replication } from "quorate/consensus"
import type { Proposal } from "../../gen/paxos/v1/paxos_quorate.ts"
import { getNextTickDelayMs } from "./idle.ts"
import { isFollowing, LEASE_MS, renewLease } from "./lease.ts"
import { slots } from "./paxos.ts"
import { canPropose, getLeader, isLeader, type On, type State, type When, WINDOW } from "./state.ts"

/** A pre-vote and its replies are in the candidate's sequence, where no other replaces them. */
const preVotes = {
  lane: "preVotes",
  owner: (m: { candidate: NodeId }) => m.candidate,
  index: () => 1,
  round: (m: { number: number }) => m.number
} as const

/** The default interval between progress checks. An idle cluster ticks less often; see idle.ts. */
const TICK_MS = 100
/** The number of ticks without progress after which a node grants pre-votes, before any backoff. */
const LEADER_TIMEOUT_TICKS = 5
/**
 * The number of ticks without progress between pre-votes, before staggering. It exceeds
 * {@link LEADER_TIMEOUT_TICKS} so that the peers have already timed out when a request arrives, and
 * is small enough that failover takes less than a second.
 */
const ELECTION_TICKS = 6
/** The factor by which pre-votes become rarer once their replies arrive too late. */
const PATIENCE = 8
/** The number of failed elections after which the leader timeout stops growing. */
const BACKOFF_STEPS_MAX = 20
/** The size of the pending calls from which a leader assumes that its proposals take time. */
const LARGE_BYTES = 65_536
/** The replication lag, in slots, at which a node becomes ineligible for a leadership transfer. */
const TRANSFER_LAG_LIMIT = WINDOW / 2
/**
 * The extra ticks that a node waits for each member ahead of it in the member list. Different
 * timeouts make it unlikely that two candidates preempt each other.
 */
const STAGGER_TICKS = 2

const getElectionTicks = (self: NodeId, system: QuorumSystem): number =>
  ELECTION_TICKS + STAGGER_TICKS * system.rank(self)

/**
 * Returns true if this node has gone without progress for long enough to suspect the leader.
 *
 * The timeout grows linearly with each failed election, up to {@link BACKOFF_STEPS_MAX}, so that a
 * candidate on a slow network gets enough time to commit a slot.
 */
export const hasLeaderTimedOut = (
  { progress, promised, followed }: ReadOnly<State>,
  system: QuorumSystem
): boolean => {
  // Each election raises the ballot by about `system.size`, so the gap since the last accepted
  // proposal estimates how many elections have failed.
  const failedElections = Math.ceil((promised - followed) / system.size)
  return (
    progress.stalledTicks >=
    LEADER_TIMEOUT_TICKS * (1 + Math.min(failedElections, BACKOFF_STEPS_MAX))
  )
}

export const onStart: When = ({ state, lanes: { slots }, update, setTimer }) => [
  // Start one tick short of the timeout so that, in a new cluster, the first member runs a pre-vote
  // immediately. If a healthy leader already exists, the pre-vote fails harmlessly.
  update.progress({ applied: slots.applied, stalledTicks: ELECTION_TICKS - 1 }),
  // A restarted node may have granted a lease just before it stopped, and must let it expire.
  setTimer("tick", state.promised === 0 ? 0 : LEASE_MS + TICK_MS)
]

/**
 * Triggers an early pre-vote when peers have discarded messages that this node still needs.
 * Retransmission cannot fill such a gap, but the pre-vote replies can.
 */
export const onLagging: When<{ readonly lane: string }> = (context) => {
  const { lane, state, self, system, lanes, update, setTimer } = context
  const electionTicks = getElectionTicks(self, system)
  if (lane !== "slots" || state.progress.stalledTicks >= electionTicks) return []
  const progress = { applied: lanes.slots.applied, stalledTicks: electionTicks - 1 }
  return [update.progress(progress), setTimer("tick", 0)]
}

/**
 * Discards the slots that a snapshot covers. The proposals that this node accepted in those slots
 * may differ from the chosen values, so they must not be served to peers.
 *
 * A snapshot is not evidence of a live leader. Unless later slots follow it, the node grants
 * pre-votes immediately and starts its own pre-vote at the next tick.
 *
 * A new epoch can elect a leader that does not have the previous epoch's state yet. That leader
 * must continue after the snapshot, or the calls that it proposes would never execute.
 */
export const onSnapshotInstalled: When<{ readonly index: number }> = (context) => {
  const { index, state, self, system, persist, update, setLowWatermark } = context
  return [
    persist.lowWatermark(index + 1),
    setLowWatermark("slots", index + 1),
    update.next(Math.max(state.next, index + 1)),
    update.pipeline(undefined),
    update.progress({ applied: index, stalledTicks: getElectionTicks(self, system) - 1 })
  ]
}

/** Checks for progress. If there is none, proposes a no-op or starts a pre-vote when one is due. */
export const tick = (context: HookContext, timeoutMs = LEADER_TIMEOUT_TICKS * TICK_MS) => {
  const { state, self, system, update, forward, setTimer } = context
  const { slots } = context.lanes
  // A state transfer counts as progress only while its snapshot is ahead of this node. The transfer
  // can keep running for seconds after the missing slots have arrived by other means, and must not
  // hide a failed leader during that time.
  const hasProgressed = slots.applied > state.progress.applied || slots.fetching > slots.applied
  const delayMs = getNextTickDelayMs(context, Math.ceil(timeoutMs / LEADER_TIMEOUT_TICKS))
  const leader = getLeader(context)
  const pause = Replication.pauseTimeout(state.pause, {
    leader,
    arrivedBytes: context.arrivedBytes(leader),
    isSending: leader === self && context.calls.bytes >= LARGE_BYTES,
    isWaiting: !hasProgressed,
    tickMs: delayMs
  })
  const stalledTicks = hasProgressed
    ? 0
    : Math.max(0, state.progress.stalledTicks + 1 - pause.ticks)
  const isPreVoteLate = !hasProgressed && state.progress.isPreVoteLate === true
  const bookkeeping = [
    update.progress({ applied: slots.applied, stalledTicks, isPreVoteLate }),
    update.pause(pause),
    setTimer("tick", delayMs)
  ]
  // A no-op serves as the heartbeat: committing it proves that the leader is alive and can reach a
  // quorum. Without it, followers would replace a healthy leader that has no commands to propose.
  if (stalledTicks > 0 && canPropose(state, slots) && state.next === slots.applied + 1)
    return [
      ...bookkeeping,
      renewLease(state.next, context),
      forward.accept({ ballot: state.promised, slot: state.next }),
      update.next(state.next + 1)
    ]
  const period = getElectionTicks(self, system)
  // A peer may time out a few ticks later than this node, so a rejected pre-vote is retried on the
  // next tick. These fast retries end after one period. Each retry invalidates the replies in
  // flight, so on a slow network, retrying on every tick would never collect a quorum.
  const isRetry =
    state.progress.isPreVoteRejected === true && period < stalledTicks && stalledTicks < 2 * period
  // Peers answer only a node's latest request, so waiting for an earlier one would be in vain.
  const isPatient = isPreVoteLate && state.pendingPreVote === state.lastPreVote
  const isDue = stalledTicks > 0 && stalledTicks % (isPatient ? PATIENCE * period : period) === 0
  return isDue || isRetry ? [...bookkeeping, ...startPreVote(context)] : bookkeeping
}

type HookContext = Parameters<When>[0]

const startPreVote = (
  { state, self, lanes, persist, update, forward }: HookContext,
  isTransfer = false
) => {
  const number = state.lastPreVote + 1
  const slot = lanes.slots.applied + 1
  return [
    // The number is the message's round. Peers keep only a sender's latest round, so they would
    // ignore a number that was reused after a restart.
    persist.lastPreVote(number),
    update.pendingPreVote(number),
    forward.preVote({ candidate: self, number, slot, promised: state.promised, isTransfer })
  ]
}

/**
 * Requests the missing slots from a candidate that is ahead of this node. The candidate may need
 * this node for its quorum, and this node may be waiting for a snapshot from the failed leader. The
 * request leaves `pendingPreVote` unchanged, so its reply cannot start a competing ballot.
 */
export const catchUp: When = ({ state, self, lanes, persist, forward }) => {
  const number = state.lastPreVote + 1
  const request = {
    candidate: self,
    number,
    slot: lanes.slots.applied + 1,
    promised: state.promised
  }
  return [persist.lastPreVote(number), forward.preVote(request, { to: state.catchUpSource })]
}

/**
 * Asks this node to become the leader. The caller is an operator, or a leader that is shutting
 * down. The reply only acknowledges the request; it does not mean that the transfer has succeeded.
 */
export const transferLeadership: On<"transferLeadership"> = ({ call, setTimer, reply, fail }) =>
  call.isOperator === false
    ? fail("invalid_argument", 'permission denied: only "operators" may transfer leadership')
    : [setTimer("requestTransfer", 0), reply({})]

/**
 * Asks the leader to step down. The `transferLeadership` handler defers this work to a timer,
 * because the handler of a single-node RPC cannot send protocol messages.
 */
export const requestTransfer: When = (context) => startPreVote(context, true)

/**
 * Starts a ballot once the leader has stepped down in this node's favor. Runs at the end of each
 * turn.
 *
 * The old leader sent its last proposals before it stepped down. This node applies them first,
 * because peers ignore a `Prepare` that starts at a slot they have already discarded.
 */
export const completeTransfer: When = (context) => {
  const { state, lanes } = context
  const { transferBallot, promised } = state
  if (transferBallot === 0 || state.lastAccepted > lanes.slots.applied) return []
  return prepareAbove(Math.max(promised, transferBallot), context, transferBallot)
}

/** Reclaims leadership after {@link preVote} has revealed a ballot higher than the leader's own. */
export const raiseBallot: When = (context) => {
  const { promised } = context.state
  // This node gave up its lease when it promised the higher ballot, so its followers need not wait
  // for the lease to expire. In effect, the node transfers leadership to itself; see lease.ts.
  return prepareAbove(promised, context, promised)
}

interface PrepareContext
  extends Pick<HookContext, "state" | "self" | "system" | "lanes" | "persist" | "update"> {
  readonly forward: Pick<HookContext["forward"], "prepare">
}
/**
 * Starts phase 1 of Paxos with a ballot higher than `promised`. The ballot also exceeds this node's
 * previous attempt, even across a restart, because no node reconsiders a `Prepare` that it has
 * rejected.
 *
 * @param transferBallot the ballot that the old leader promised when it stepped down, or 0 if its
 * lease must be honored
 */
export const prepareAbove = (promised: number, context: PrepareContext, transferBallot = 0) => {
  const { state, self, system, lanes, persist, update, forward } = context
  const ballot = Ballot.next(Math.max(promised, state.lastTried), self, system)
  return [
    persist.lastTried(ballot),
    update.pendingPreVote(0),
    update.transferBallot(0),
    update.preparing(ballot),
    update.reported(new Map()),
    forward.prepare({ ballot, slot: lanes.slots.applied + 1, transferBallot })
  ]
}

/**
 * Handles a pre-vote request, which doubles as a request for missing slots and, if `isTransfer` is
 * set, as a request for the leader to step down.
 *
 * The candidate may have promised a ballot above the leader's, for example in a failed election. It
 * then rejects all of the leader's proposals, and would fall behind again after every catch-up. A
 * leader that sees such a promise therefore starts an even higher ballot, regardless of how far
 * behind the candidate is.
 *
 * @source Lamport, Paxos made simple, 2001, section 2.4 (a proposer that learns of a higher
 * proposal number retries with a number above it)
 */
export const preVote: On<"preVote"> = {
  ...preVotes,
  each: (context) => {
    const { message, author, state, self, system, clock, recentSnapshot } = context
    const { offer, persist, update, forward, setTimer, ignore } = context
    const { slots } = context.lanes
    const { number } = message
    const toCandidate = { to: author }
    const reply = { candidate: author, number, promised: state.promised }
    const retained = getChosenProposals(message.slot, state, slots)
    // A transfer request does not ask for catch-up, as the missing slots may still be in flight.
    const missing = message.isTransfer ? [] : retained
    // A candidate that needs discarded slots cannot win a ballot, so stepping down for it would
    // leave the cluster without a leader.
    const isCaughtUp = retained !== undefined && slots.applied - message.slot < TRANSFER_LAG_LIMIT
    if (message.isTransfer && isCaughtUp && isLeader(state) && author !== self) {
      const promised = state.promised + 1
      return [
        persist.promised(promised),
        forward.preVoteReply({ ...reply, promised, stepsDown: true }, toCandidate)
      ]
    }
    // Overtake the candidate's ballot first. The candidate receives its missing slots when it
    // retries the pre-vote.
    if (message.promised > state.promised && isLeader(state))
      return [persist.promised(message.promised), setTimer("raiseBallot", 0)]
    if (missing === undefined) {
      const snapshot = recentSnapshot(message.slot)
      if (snapshot === undefined) return ignore("snapshot not ready")
      const { index: slot, digest, length } = snapshot
      return [
        offer(snapshot),
        forward.preVoteReply({ ...reply, snapshot: { slot, digest, length } }, toCandidate)
      ]
    }
    const granted = hasLeaderTimedOut(state, system) && !isFollowing(state, clock.uptimeMs)
    const isBehind = !message.isTransfer && message.slot > slots.applied + 1
    return [
      isBehind ? [update.catchUpSource(author), setTimer("catchUp", 0)] : [],
      missing.map((proposal) => forward.chosen(proposal, toCandidate)),
      forward.preVoteReply({ ...reply, granted }, toCandidate)
    ]
  }
}

/**
 * Returns the chosen proposals from `slot` through the applied index, or `undefined` if any of them
 * has been discarded or was skipped by installing a snapshot.
 */
const getChosenProposals = (
  slot: number,
  { accepted }: ReadOnly<State>,
  { applied, lowWatermark }: { readonly applied: number; readonly lowWatermark: number }
): ReadonlyArray<ReadOnly<Proposal>> | undefined => {
  if (slot < lowWatermark) return undefined
  const proposals = []
  for (let at = slot; at <= applied; at++) {
    const proposal = accepted.get(at)
    if (proposal === undefined) return undefined
    proposals.push(proposal)
  }
  return proposals
}

/** Handles a pre-vote reply, which may offer a snapshot, concede leadership or cast a vote. */
export const preVoteReply: On<"preVoteReply"> = {
  ...preVotes,
  agreeOn: (m) => m.granted,
  each: (context) => {
    const { message, author, votes, round: number, state, system, lanes } = context
    const { fetch, update } = context
    if (message.snapshot !== undefined) {
      const { slot: index, digest, length } = message.snapshot
      return index > lanes.slots.applied ? fetch({ index, digest, length, from: author }) : []
    }
    if (message.stepsDown) return update.transferBallot(message.promised)
    // A retry has replaced this pre-vote, so the round trip may be longer than the retry period.
    if (message.granted && number < state.pendingPreVote)
      return update.progress({ ...state.progress, isPreVoteLate: true })
    if (number !== state.pendingPreVote) return []
    if (!message.granted)
      return update.progress({ ...state.progress, isPreVoteRejected: true, isPreVoteLate: false })
    if (!votes.agreed(context.quorums.elect)) return []
    // Since it sent the request, this node may have made progress or promised another candidate.
    if (!hasLeaderTimedOut(state, system)) return []
    return prepareAbove(Math.max(...votes.matching.map(({ message: m }) => m.promised)), context)
  }
}

/**
 * Applies a slot that a peer sent for catch-up. It is already chosen, so no quorum is needed. The
 * slot may be old, so it is not evidence of a live leader and does not reset the election timer.
 */
export const chosen: On<"chosen"> = {
  ...slots,
  each: ({ message, state: { progress }, persist, update, apply }) => [
    persist.accepted(message),
    update.progress({ ...progress, applied: Math.max(progress.applied, message.slot) }),
    apply(Commands.decodeBatch(message.batch))
  ]
}
