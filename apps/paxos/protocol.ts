/**
 * Assembles Multi-Paxos from its handlers. Start with paxos.ts, which contains the core algorithm.
 * election.ts chooses the leader, proposing.ts batches and pipelines operations, and lease.ts
 * serves reads.
 *
 * @source Lamport, Paxos made simple, 2001
 */
import type { StateMachine } from "quorate"
import { VERSION } from "quorate"
import { Paxos, RecordSchema } from "../../gen/paxos/v1/paxos_quorate.ts"
import { checkpoint, dispute, onDigest } from "./divergence.ts"
import {
  catchUp,
  chosen,
  hasLeaderTimedOut,
  onLagging,
  onSnapshotInstalled,
  onStart,
  preVote,
  preVoteReply,
  raiseBallot,
  requestTransfer,
  tick,
  transferLeadership
} from "./election.ts"
import { announce, announceFields } from "./knownFields.ts"
import { read } from "./lease.ts"
import { accept, learn, prepare, promise, report } from "./paxos.ts"
import { onTurnEnd, submit } from "./proposing.ts"
import {
  evolve,
  getLastAccepted,
  getLeader,
  initialState,
  initialVolatile,
  type LeaderContext,
  type On,
  type When,
  WINDOW
} from "./state.ts"

export { Paxos }

const status: On<"status"> = ({ state, self, system, lanes: { slots }, reply }) =>
  reply({
    leader: getLeader({ state, self, system }),
    accepted: getLastAccepted(state, slots),
    applied: slots.applied,
    version: VERSION
  })

/**
 * The options of {@link paxos}.
 * @inline
 */
export interface PaxosOptions {
  /**
   * The maximum number of operations in one slot.
   * @defaultValue 512
   */
  readonly batchMax?: number
  /**
   * The time without progress after which a node suspects the leader, in milliseconds. Failover
   * also waits for the leader's lease, which lasts 400 ms.
   * @defaultValue 500
   */
  readonly timeoutMs?: number
}

/** Returns the parts of the protocol, from which benchmarks also build variants. */
export const makePaxosParts = (
  stateMachine: StateMachine.StateMachine,
  { batchMax = 512, timeoutMs }: PaxosOptions = {}
) => ({
  declarations: {
    state: initialState,
    volatile: initialVolatile,
    record: RecordSchema,
    evolve,
    lanes: {
      slots: { window: WINDOW, rounds: "latest", manualWatermark: true },
      ballots: { rounds: "latest" },
      preVotes: { rounds: "latest", perMember: true },
      replicas: { rounds: "latest" }
    },
    // A chosen slot is already durable on a quorum, so results need not wait for a local fsync.
    stateMachine: { ...stateMachine.spec, sendBeforeSync: true },
    timers: {
      tick: (context: Parameters<When>[0]) => tick(context, timeoutMs),
      catchUp,
      requestTransfer,
      raiseBallot,
      dispute
    },
    requires: { faults: "crash" },
    // A group file can replace the majorities with flexible quorums.
    quorums: { elect: "quorum", accept: "quorum" },
    intersecting: [["elect", "accept"]],
    // Report no leader (0) once progress has stalled. A leader that has lost its quorum cannot
    // commit anything, but `getLeader` returns that leader until this node sees a higher ballot.
    leader: (node: LeaderContext) =>
      hasLeaderTimedOut(node.state, node.system) ? 0 : getLeader(node),
    routeToLeader: true,
    onStart: (context: Parameters<When>[0]) => [
      announceFields(context, [...stateMachine.fieldIds]),
      onStart(context)
    ],
    onLagging,
    onSnapshotInstalled,
    onStateDigest: onDigest,
    onTurnEnd: onTurnEnd(stateMachine, batchMax)
  } as const,
  handlers: {
    submit: submit(stateMachine),
    read: read(stateMachine),
    status,
    transferLeadership,
    prepare,
    report,
    promise,
    accept,
    learn,
    preVote,
    preVoteReply,
    chosen,
    announce,
    checkpoint
  }
})

/**
 * Replicates a state machine with Multi-Paxos, which tolerates f crashes among 2f + 1 nodes. The
 * implementation includes leader election, batching, pipelining, leader leases and state transfer.
 * Clients call it with `StateMachine.client`.
 *
 * @param stateMachine the result of `StateMachine.make`
 * @param options the batch limit and the leader timeout
 * @returns the protocol, to pass to `Replica.layer` or `Simulation.check`
 * @source Lamport, Paxos Made Simple, 2001
 * @example
 * ```ts
 * import { Layer } from "effect"
 * import type { StateMachine } from "quorate"
 * import { paxos } from "quorate/paxos"
 * import { NodeGroup, runMain } from "quorate/platform-node"
 * import { Replica } from "quorate/runtime"
 *
 * declare const seats: StateMachine.StateMachine
 *
 * Replica.layer(paxos(seats)).pipe(
 *   Layer.provide(NodeGroup.layerMember("group.json", 1, { dataDir: "data/1" })),
 *   Layer.launch,
 *   runMain
 * )
 * ```
 */
export const paxos = (stateMachine: StateMachine.StateMachine, options?: PaxosOptions) => {
  const { declarations, handlers } = makePaxosParts(stateMachine, options)
  return Paxos.protocol(declarations, handlers)
}
