/**
 * Detects replicas whose states have diverged, for example because the state machine is not
 * deterministic. Paxos agrees only on the log, so nothing else would notice.
 *
 * Each replica broadcasts the digest of its state at the checkpoints that the engine chooses, and
 * compares it with the digests of the other replicas.
 *
 * Invariants:
 * - A replica halts as soon as a quorum agrees on a different digest.
 * - A replica whose digest a quorum confirms keeps running, so only the minority halts.
 * - If digests differ and no quorum agrees in time, every replica that saw the mismatch halts,
 *   because any of them could be wrong.
 */
import type { NodeId, Service } from "quorate"
import type { On, When } from "./state.ts"

/** How long a mismatch may wait for the digests of slow or restarting replicas. */
export const DISPUTE_TIMEOUT_MS = 10_000

export const onDigest: When<Service.StateDigest> = ({ index: slot, digest, update, forward }) => [
  update.digestSlot(slot),
  forward.checkpoint({ slot, digest })
]

export const checkpoint: On<"checkpoint"> = {
  lane: "replicas",
  index: () => 1,
  round: (m) => m.slot,
  each: ({ votes, round: slot, state, self, system, update, setTimer, halt }) => {
    const ownCheckpoint = votes.all.find(({ from }) => from === self)?.message
    // Compare only a digest that was computed since this replica started. An older digest is
    // replayed from the WAL, and says nothing about the state that the replica has since rebuilt.
    if (ownCheckpoint === undefined || slot !== state.digestSlot) return []
    if (votes.for(ownCheckpoint).agreed(system.quorum))
      return state.disputed ? update.disputed(false) : []
    const mismatches = votes.all.filter(
      ({ message }) => Buffer.compare(message.digest, ownCheckpoint.digest) !== 0
    )
    if (mismatches.length === 0) return []
    const nodes = mismatches.map(({ from }) => from)
    if (mismatches.some(({ message }) => votes.for(message).agreed(system.quorum)))
      return halt(formatDivergence(slot, nodes))
    return state.disputed
      ? []
      : [update.disputed(true), setTimer("dispute", DISPUTE_TIMEOUT_MS, { slot, nodes })]
  }
}

/** Halts the replica if no quorum has confirmed its state since a mismatch. */
export const dispute = (
  { state, halt }: Parameters<When>[0],
  { slot, nodes }: { readonly slot: number; readonly nodes: ReadonlyArray<NodeId> }
) => (state.disputed ? halt(formatDivergence(slot, nodes)) : [])

const formatDivergence = (slot: number, others: ReadonlyArray<NodeId>): string =>
  `replica state diverged: its digest after slot ${slot} differs from that of nodes ` +
  `[${others.join(", ")}]; make the state machine deterministic and identical on every replica, ` +
  "then replace the replicas whose state is wrong"
