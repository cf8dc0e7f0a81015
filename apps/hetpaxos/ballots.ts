/**
 * Ballot changes, which replace a leader that fails to get a slot decided.
 *
 * The leader rotates with every slot and every ballot, and a slot moves to a new ballot once a
 * quorum has requested it. A node normally requests the next ballot after a timeout. In the first
 * `system.size` ballots, it does so at once if the leader is known to lag (the ballot is then
 * "skipped"), or if the node rejects the leader's proposal. Otherwise such a leader would cost a
 * timeout in every slot that it leads.
 */
import { Ballot, type NodeId, type QuorumSystem } from "quorate"
import { type Bits, toBits } from "./learnerGraph.ts"
import { isLagging } from "./progress.ts"
import { type Context, getPendingSlot, isDecided, type On, type When } from "./state.ts"

/** The timeout of the first ballots of every slot. */
const BALLOT_TIMEOUT_MS = 150
/** The timeout doubles after this number of failed ballots. */
const FAILURES_PER_DOUBLING = 3
/** The timeout is at most 512 times the first, or 77 seconds. */
const DOUBLINGS_MAX = 9
/** The ballots in which a restart shortens the timeout. */
const BRIEF_BALLOTS = 32

export const byBallot = {
  lane: "slots",
  index: (message: { slot: number }) => message.slot,
  round: (message: { ballot: number }) => message.ballot
} as const

export const getLeader = (slot: number, ballot: number, system: QuorumSystem): NodeId =>
  Ballot.getLeader(slot + ballot, system)

/** Returns the ballot timeout in milliseconds after `failures` ballots of the slot have failed. */
export const getTimeoutMs = (failures: number): number =>
  BALLOT_TIMEOUT_MS * 2 ** Math.min(DOUBLINGS_MAX, Math.floor(failures / FAILURES_PER_DOUBLING))

const isSkipped = ({ state, system }: Context, slot: number, ballot: number): boolean =>
  ballot < system.size && isLagging(state, system.rank(getLeader(slot, ballot, system)))

/** Returns the ballots below `ballot` that were not skipped. */
const getFailedBallots = (context: Context, slot: number, ballot: number): ReadonlyArray<number> =>
  Array.from({ length: ballot }, (_, it) => it).filter((it) => !isSkipped(context, slot, it))

/** Returns the nodes that had a chance to lead the slot before `ballot`. */
export const getFailedLeaders = (context: Context, slot: number, ballot: number): Bits => {
  const { system } = context
  const failed = getFailedBallots(context, slot, ballot)
  return toBits(failed.map((it) => system.rank(getLeader(slot, it, system))))
}

/**
 * Requests every ballot after `current`, up to the first one whose leader is not skipped. If each
 * node requested only that last ballot, nodes that disagree about which leaders lag would request
 * different ballots, and none of the requests might reach a quorum.
 */
const requestNextBallot = (context: Context, slot: number, current: number) => {
  const requests = []
  for (let ballot = current + 1; ; ballot++) {
    requests.push(context.forward.ballotChange({ slot, ballot }))
    if (!isSkipped(context, slot, ballot)) return requests
  }
}

/**
 * Requests the next ballot because this node rejects the current proposal. Even a correct leader
 * can keep making such proposals: its estimate of cluster time may be wrong, or a client's session
 * may have expired by every clock except the leader's.
 */
export const rejectBallot = (context: Context, slot: number, ballot: number) => {
  const isCurrent =
    slot === getPendingSlot(context) && ballot === context.state.open.get(slot)?.currentBallot
  return isCurrent && ballot < context.system.size ? requestNextBallot(context, slot, ballot) : []
}

/** Starts the ballot timer when the node begins to wait for another slot or ballot. */
export const updateBallotTimer = (context: Context) => {
  const { state, lanes, clock, update, setTimer } = context
  const { waiting } = state
  const slot = getPendingSlot(context)
  if (slot === undefined || slot > lanes.slots.last)
    return waiting === undefined ? [] : [update.waiting(undefined)]
  const ballot = state.open.get(slot)?.currentBallot ?? 0
  if (waiting?.slot === slot && waiting.ballot === ballot) return []
  // A restarted node has no reason to expect the current ballot to succeed, so it waits briefly.
  // The later ballots are exempt, because a node in a crash loop would add a ballot per restart.
  const isBrief = waiting === undefined && ballot < BRIEF_BALLOTS
  const failures = isBrief ? 0 : getFailedBallots(context, slot, ballot).length
  const timeoutMs = getTimeoutMs(failures)
  return [
    update.waiting({ slot, ballot, untilMs: clock.uptimeMs + timeoutMs }),
    setTimer("ballotTimeout", timeoutMs),
    ...(isSkipped(context, slot, ballot) ? requestNextBallot(context, slot, ballot) : [])
  ]
}

export const onBallotTimeout: When = (context) => {
  const { waiting } = context.state
  if (waiting === undefined || waiting.slot !== getPendingSlot(context)) return []
  return requestNextBallot(context, waiting.slot, waiting.ballot)
}

/**
 * Echoes a request for a ballot once a correct node must have sent it, and enters the ballot once a
 * quorum has requested it. The echo ensures that if one correct node enters a ballot, the other
 * correct nodes follow.
 */
export const ballotChange: On<"ballotChange"> = {
  ...byBallot,
  each: ({ votes, index, round, state, system, persist, forward, report }) => {
    if (!votes.agreed(system.oneCorrect)) return []
    if (isDecided(state, index) || round <= (state.open.get(index)?.currentBallot ?? 0)) return []
    const join = forward.ballotChange(votes.message)
    if (!votes.agreed(system.quorum)) return join
    const peer = getLeader(index, round - 1, system)
    const detail = `slot ${index} is leaving ballot ${round - 1} (leader: node ${peer})`
    return [join, persist.ballotChanged(votes.message), report("ballot change", detail, { peer })]
  }
}
