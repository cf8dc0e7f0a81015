/** The durable and volatile state of a Paxos node. The engine stores the votes separately. */
import { Ballot, type NodeId, type ReadOnly, type Service } from "quorate"
import type { Replication } from "quorate/consensus"
import type { CommandSchema } from "quorate/gen/quorate/v1/application_pb.js"
import type { Paxos, Proposal, RecordSchema } from "../../gen/paxos/v1/paxos_quorate.ts"

/** The maximum number of open slots. Up to half of them may be applied slots kept for catch-up. */
export const WINDOW = 1_024

export interface State extends Durable, Volatile {}

/** The state that a restart restores from the log. */
export interface Durable {
  /** The highest promised ballot. The node rejects proposals with a lower ballot. */
  promised: number
  /** The highest ballot in which the node has accepted a proposal. */
  followed: number
  /** The most recently accepted proposal in each slot that has not been compacted. */
  accepted: Map<number, Proposal>
  /** The total size of the batches in `accepted`. */
  acceptedBytes: number
  /** The highest slot in which the node has accepted a proposal. */
  lastAccepted: number
  /** The highest ballot for which the node has ever sent `Prepare`. */
  lastTried: number
  /** The number of the node's last pre-vote. */
  lastPreVote: number
  /** How many times the node has started. It announces its known fields at each start. */
  restarts: number
}

/** The state that a restart resets. */
export interface Volatile {
  /** The number of the pre-vote whose replies the node awaits, or 0 if there is none. */
  pendingPreVote: number
  /** The last candidate whose pre-vote showed that this node is missing slots, or 0. */
  catchUpSource: NodeId
  /** The last ballot for which the node has sent `Prepare` since it started. */
  preparing: number
  /** The acceptors that have reported on each slot in phase 1, and their highest proposal. */
  reported: Map<number, { readonly authors: ReadonlyArray<NodeId>; readonly highest: Proposal }>
  /** The last ballot in which the node received a quorum of promises. */
  leading: number
  /** The next slot that the node proposes while it leads. */
  next: number
  /** The calls that this leader has proposed. */
  pipeline: Parameters<typeof Replication.planBatch>[0]
  /** The uptime at which this node last granted the leader a lease by accepting a proposal. */
  followedMs: number
  /** The leader's recent proposals and their send times, from which its lease is measured. */
  sent: Array<{ readonly slot: number; readonly uptimeMs: number }>
  /** The ballot that the leader promised when it stepped down in this node's favor, or 0. */
  transferBallot: number
  /** The uptime at the last recorded call. An idle node checks for progress less often. */
  lastActivityMs: number
  /**
   * The result of the last progress check, which decides when the node starts an election.
   * `isPreVoteRejected` is true if a peer has rejected this node's pre-vote since that check.
   * `isPreVoteLate` is true if a vote has arrived after a retry since the last progress.
   */
  progress: {
    readonly applied: number
    readonly stalledTicks: number
    readonly isPreVoteRejected?: boolean
    readonly isPreVoteLate?: boolean
  }
  /** How long the leader's large proposals have paused the progress check. */
  pause: Parameters<typeof Replication.pauseTimeout>[0]
  /** The IDs of the protobuf fields that this node supports in operations; see knownFields.ts. */
  own: { readonly fields: ReadonlyArray<number> }
  /** For each peer that does not support all of `own.fields`, the fields that it lacks. */
  unknownFields: Map<NodeId, ReadonlySet<number>>
  /** The slot of the last state digest computed since this node started; see divergence.ts. */
  digestSlot: number
  /** True from the time a peer's digest differs until a quorum confirms this node's digest. */
  disputed: boolean
}

/** The declarations of the protocol, for the types of its handlers. */
interface Declarations {
  readonly state: Durable
  readonly volatile: Volatile
  readonly record: typeof RecordSchema
  readonly lanes: "slots" | "ballots" | "preVotes" | "replicas"
  readonly quorums: "elect" | "accept"
  readonly timers: "tick" | "catchUp" | "requestTransfer" | "raiseBallot" | "dispute"
  readonly command: typeof CommandSchema
  readonly query: Replication.Query
}
/** The handler of a method. */
export type On<Method extends keyof Service.MethodsOf<Paxos>> = Service.HandlerOf<
  Paxos,
  Declarations,
  Method
>
/** A hook or a timer. */
export type When<Event = unknown> = Service.HookOf<Paxos, Declarations, Event>

export const initialState = (): Durable => ({
  promised: 0,
  followed: 0,
  accepted: new Map(),
  acceptedBytes: 0,
  lastAccepted: 0,
  lastTried: 0,
  lastPreVote: 0,
  restarts: 0
})

export const initialVolatile = (): Volatile => ({
  pendingPreVote: 0,
  catchUpSource: 0,
  preparing: 0,
  reported: new Map(),
  leading: 0,
  next: 1,
  pipeline: undefined,
  followedMs: 0,
  sent: [],
  transferBallot: 0,
  lastActivityMs: 0,
  progress: { applied: 0, stalledTicks: 0 },
  pause: undefined,
  own: { fields: [] },
  unknownFields: new Map(),
  digestSlot: 0,
  disputed: false
})

/** Applies WAL records. A record that has no function here overwrites the field of that name. */
export const evolve: Service.EvolveOf<Durable, typeof RecordSchema> = {
  accepted: (state, proposal) => {
    const { ballot, slot, batch } = proposal
    state.promised = Math.max(state.promised, ballot)
    state.followed = Math.max(state.followed, ballot)
    state.acceptedBytes += batch.length - (state.accepted.get(slot)?.batch.length ?? 0)
    state.accepted.set(slot, proposal)
    state.lastAccepted = Math.max(state.lastAccepted, slot)
  },
  lowWatermark: (state, from) => {
    // A long-lived `Map` would keep deleted batches in memory until a full garbage collection.
    const kept = new Map<number, Proposal>()
    for (const [slot, proposal] of state.accepted) {
      if (slot >= from) kept.set(slot, proposal)
      else state.acceptedBytes -= proposal.batch.length
    }
    state.accepted = kept
  }
}

/** Returns the current leader as far as this node knows, or 0 if it knows of none. */
export const getLeader = ({ state, self, system }: LeaderContext): NodeId => {
  if (isLeader(state)) return self
  const followed = state.followed === 0 ? 0 : Ballot.getLeader(state.followed, system)
  return followed === self ? 0 : followed
}
export type LeaderContext = Pick<Parameters<When>[0], "state" | "self" | "system">

/** Returns true if this node has won a ballot and has not promised a higher ballot since. */
export const isLeader = ({ leading, promised }: ReadOnly<State>): boolean =>
  leading > 0 && leading === promised

/** Returns true if this node is the leader and its next slot is within the lane's window. */
export const canPropose = (state: ReadOnly<State>, slots: { readonly last: number }): boolean =>
  isLeader(state) && state.next <= slots.last

/** Returns the highest slot that this node has accepted or applied. */
export const getLastAccepted = (
  state: ReadOnly<State>,
  slots: { readonly applied: number }
): number => Math.max(slots.applied, state.lastAccepted)
