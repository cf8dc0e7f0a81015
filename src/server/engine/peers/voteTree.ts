/**
 * An optional overlay that reduces the number of vote messages in large crash-tolerant groups.
 *
 * By default, every node broadcasts its vote, which takes one message delay but n² messages. With
 * `voteFanOut` set, the members form a tree instead. A node sends its vote to its parent, inner
 * nodes aggregate the votes of their descendants, and the root sends a quorum's votes back down.
 *
 * The tree is only an optimization, and neither safety nor liveness depends on it. The sent log
 * still contains every vote, in order and addressed to all members. The direct copies are merely
 * held back for half a second, and are then skipped for the members that have finished the
 * instance. See docs/decisions/0035-vote-tree.md.
 */

import { bytesEqual } from "../../../base/bytes.ts"
import { RankSet } from "../../../base/rankSet.ts"
import type { QuorumSystem } from "../../../quorum/QuorumSystem.ts"
import type { InstanceRef, PhaseMessage } from "../../../wire/messages/message.ts"
import { Session } from "../calls/sessions.ts"
import type { Method, ReceivedVote } from "../handlers/method.ts"
import type { Lane, VoteSet } from "../voting/lanes.ts"
import type { PeerProgress, Peers } from "./peerProgress.ts"
import { type FlowDeps, sendTreeVotes } from "./peers.ts"

export interface TreeDeps extends FlowDeps, Peers {
  readonly rank: number
  readonly system: QuorumSystem
  readonly voteTree: VoteTree
  votedLanes(): ReadonlyArray<Lane>
}

/** The number of ticks for which direct copies are held back. It exceeds two WAN message delays. */
const HOLD_TICKS = 10
/** The interval, in ticks, between reports of finished instances. It is shorter than the hold. */
const FINISHED_TICKS = 5

export class VoteTree {
  /** Messages up to this sequence number are no longer held back from any member. */
  releasedUpTo = 0
  /** The newest sequence number at each of the last `HOLD_TICKS` ticks. */
  readonly ticks: Array<number> = []
  /** The number of ticks since this node last reported its finished instances. */
  ticksSinceSent = 0
  /** The vote sets that received a vote in this turn, each with its latest vote. */
  readonly touched = new Map<VoteSet, ReceivedVote>()
  /**
   * Votes that reached the root after it had relayed a quorum. Few phases need more than a quorum,
   * so these votes are relayed together on the next tick.
   */
  readonly late = new Map<VoteSet, ReceivedVote>()
}

/**
 * Only crash-tolerant groups use the tree, as a Byzantine member could forge relayed votes. The
 * messages of a `perNode` phase are meant only for their recipients, so they are never relayed.
 */
const usesTree = (
  { limits, system }: TreeDeps,
  { isTallyOnly, spec, phaseSpec }: Method,
  lane: Lane
): boolean =>
  limits.voteFanOut > 0 &&
  isTallyOnly &&
  !lane.isLatestOnly &&
  system.model === "crash" &&
  spec.signed !== true &&
  phaseSpec.perNode !== true

// ---------------------------------------------------------------- the tree

// Positions are numbered breadth first: the root is 0, and its children are 1 to `voteFanOut`.

type TreeKey = InstanceRef & Pick<PhaseMessage, "round">

/** This many consecutive instances have the same root, so that their votes can share frames. */
const INSTANCES_PER_ROOT = 64

/**
 * Returns the root's rank. The root rotates, which spreads the load and prevents one slow member
 * from delaying all votes. Unreachable members are skipped. If members disagree about which members
 * are reachable, some votes are only delayed.
 */
const getRoot = (state: TreeDeps, { lane, index, round }: TreeKey): number => {
  const { system, rank: self } = state
  const first = Math.floor(index / INSTANCES_PER_ROOT) + round + lane.charCodeAt(lane.length - 1)
  for (let i = 0; i < system.size; i++) {
    const rank = (first + i) % system.size
    if (rank === self || state.peer(system.member(rank))!.up) return rank
  }
  return self
}

const getPosition = ({ rank, system }: TreeDeps, root: number): number =>
  (rank - root + system.size) % system.size

const getPeerAt = (state: TreeDeps, root: number, position: number): PeerProgress =>
  state.peer(state.system.member((root + position) % state.system.size))!

/** Returns `undefined` for the root. */
const getParent = (state: TreeDeps, root: number): PeerProgress | undefined => {
  const position = getPosition(state, root)
  const { voteFanOut: width } = state.limits
  return position === 0 ? undefined : getPeerAt(state, root, Math.floor((position - 1) / width))
}

const getChildren = (state: TreeDeps, root: number): ReadonlyArray<PeerProgress> => {
  const { voteFanOut: width } = state.limits
  const first = width * getPosition(state, root) + 1
  const count = Math.max(0, Math.min(width, state.system.size - first))
  return Array.from({ length: count }, (_, i) => getPeerAt(state, root, first + i))
}

/** Returns the ranks whose votes this node does not relay. The root relays all, even its own. */
const getNonDescendants = (state: TreeDeps, root: number): RankSet => {
  const { size } = state.system
  const position = getPosition(state, root)
  const descendants = new RankSet(size)
  if (position === 0) return descendants
  let [first, last] = [position, position]
  for (;;) {
    first = first * state.limits.voteFanOut + 1
    last = Math.min((last + 1) * state.limits.voteFanOut, size - 1)
    if (first >= size) return descendants.complement()
    for (let at = first; at <= last; at++) descendants.add((root + at) % size)
  }
}

// ---------------------------------------------------------------- this node's own messages

/** Chooses which peers receive a new message immediately. It is held back from the other peers. */
export const scheduleSend = (
  state: TreeDeps,
  method: Method,
  lane: Lane,
  message: PhaseMessage
): void => {
  const { voteTree, limits } = state
  const { sequence, to } = message
  const isVote = to === undefined && usesTree(state, method, lane)
  if (limits.voteFanOut === 0 || (to === undefined && !isVote)) {
    voteTree.releasedUpTo = sequence
    return
  }
  const parent = getParent(state, getRoot(state, message))
  const immediatePeers = isVote ? [parent] : to!.map((node) => state.peer(node))
  for (const peer of immediatePeers) if (peer !== undefined) peer.outbound.due = sequence
}

/** Releases all held messages, because a peer has disconnected or this node has restarted. */
export const releaseAll = ({ voteTree, sent }: TreeDeps): void => {
  voteTree.releasedUpTo = sent.last
}

/** On each tick, releases the messages whose hold has expired and reports finished instances. */
export const releaseOld = (state: TreeDeps): void => {
  const { limits, voteTree, sent } = state
  if (limits.voteFanOut === 0) return
  const { ticks } = voteTree
  ticks.push(sent.last)
  if (ticks.length > HOLD_TICKS)
    voteTree.releasedUpTo = Math.max(voteTree.releasedUpTo, ticks.shift()!)
  if (++voteTree.ticksSinceSent < FINISHED_TICKS) return
  voteTree.ticksSinceSent = 0
  for (const lane of state.votedLanes()) {
    const { key, lowest, isLatestOnly } = lane
    if (isLatestOnly || lowest <= lane.lowestSent) continue
    lane.lowestSent = lowest
    const message = { kind: "finished", lane: key, below: lowest, sequence: sent.last } as const
    for (const peer of state.peers) if (peer.up) state.outbox.send(peer, message)
  }
}

// ---------------------------------------------------------------- relaying

/** Records a counted vote for relaying, unless it was addressed only to specific members. */
export const trackVote = (state: TreeDeps, received: ReceivedVote): void => {
  const { method, instance, round, voteSet, rank, envelope } = received
  if (!usesTree(state, method, instance.lane)) return
  if (envelope.addressed !== true) return void state.voteTree.touched.set(voteSet, received)
  const root = getRoot(state, { lane: instance.lane.key, index: instance.index, round })
  voteSet.relayed ??= getNonDescendants(state, root)
  voteSet.relayed.add(rank)
}

/** Relays the votes of this turn, for each vote set that has accumulated enough of them. */
export const flushTreeVotes = (state: TreeDeps, tick: boolean): void => {
  if (state.limits.voteFanOut === 0) return
  const { touched, late } = state.voteTree
  for (const received of touched.values()) relayVotes(state, received, false)
  touched.clear()
  if (!tick) return
  for (const received of late.values())
    if (!received.instance.ended) relayVotes(state, received, true)
  late.clear()
}

const relayVotes = (state: TreeDeps, received: ReceivedVote, isLate: boolean): void => {
  const { system } = state
  const { instance, round, voteSet } = received
  const { voters } = voteSet.tally
  const root = getRoot(state, { lane: instance.lane.key, index: instance.index, round })
  voteSet.relayed ??= getNonDescendants(state, root)
  const { relayed } = voteSet
  const fresh = voters.minus(relayed)
  if (fresh.count === 0) return
  const parent = getParent(state, root)
  if (parent === undefined && relayed.count > 0 && !isLate) {
    state.voteTree.late.set(voteSet, received)
    return
  }
  // The root waits for a quorum, because few phases can proceed with less. An inner node relays
  // once it has half of its outstanding votes, so that a failed or slow descendant costs little.
  const isEnough =
    parent === undefined
      ? isLate || system.quorum.has(voters)
      : 2 * fresh.count >= system.size - relayed.count
  if (!isEnough) return
  relayed.unionWith(fresh)
  const to = parent === undefined ? getChildren(state, root) : [parent]
  for (const message of aggregateVotes(state, received, fresh))
    for (const peer of to) sendTreeVotes(state, peer, message)
}

/** Combines the votes of `ranks` into one message per distinct value. */
const aggregateVotes = (
  { system }: TreeDeps,
  { method, instance, round, voteSet }: ReceivedVote,
  ranks: RankSet
): ReadonlyArray<PhaseMessage> => {
  const { lane, index } = instance
  const ackedBelow = lane instanceof Session ? lane.ackedBelow : 0
  const votes: Array<{ readonly body: Uint8Array; readonly voters: RankSet }> = []
  for (const rank of ranks.ranks()) {
    const { body } = voteSet.tally.getVote(rank)!
    const equal = votes.find((vote) => bytesEqual(vote.body, body))
    if (equal === undefined) votes.push({ body, voters: RankSet.of(system.size, [rank]) })
    else equal.voters.add(rank)
  }
  const header = { lane: lane.key, index, method: method.id, round, ackedBelow }
  return votes.map(({ body, voters }) => {
    return { kind: "phase", sequence: 0, ...header, body, voters: voters.toBytes() }
  })
}

/** Forwards aggregated votes down the tree if they came from this node's parent. */
export const relayToChildren = (
  state: TreeDeps,
  peer: PeerProgress,
  message: PhaseMessage
): void => {
  if (state.limits.voteFanOut === 0) return
  const root = getRoot(state, message)
  if (getParent(state, root) !== peer) return
  for (const child of getChildren(state, root)) sendTreeVotes(state, child, message)
}
