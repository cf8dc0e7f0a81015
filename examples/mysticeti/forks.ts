/**
 * Bounds the number of conflicting blocks that a node stores. The Mysticeti paper has no bound.
 *
 * A node needs every block that a correct node references, including the other versions of a block
 * whose author has forked. If it accepted any referenced version, Byzantine authors could make it
 * store an exponential number of them: a *fork bomb*.
 *
 * A node therefore stores only the first block of each author and round. If it needs another, it
 * *disputes* the round. Every node then reliably broadcasts one *claim*, which lists its first
 * blocks of that round. From then on, it stores only the blocks that a delivered claim lists.
 *
 * Invariants:
 * - A node stores at most n² + n blocks per round.
 * - If a correct node has stored a block of a disputed round, every correct node accepts it.
 *
 * @source Gągol et al., Aleph, AFT 2019, appendix H. Its alerts cover an author, not a round.
 */
import type { NodeId, ReadOnly } from "quorate"
import { type Dag, getBlocks, toBlockRef } from "./dag.ts"

export interface Dispute {
  /** Whether this node has made its claim. */
  isClaimed: boolean
  /** The IDs of the blocks that the delivered claims list. */
  readonly accepted: Set<string>
}
export type Disputes = Map<number, Dispute>

export const openDispute = (disputes: Disputes, round: number): Dispute => {
  if (!disputes.has(round)) disputes.set(round, { isClaimed: false, accepted: new Set() })
  return disputes.get(round)!
}

/** Returns true if this is the author's first block, and the node has yet to make its claim. */
export const isFirst = (dag: Dag, disputes: ReadOnly<Disputes>, round: number, author: NodeId) =>
  disputes.get(round)?.isClaimed !== true &&
  !getBlocks(dag, round).some((block) => block.author === author)

/** Returns the digests for this node's claim. */
export const listFirstBlocks = (dag: Dag, round: number): Array<Uint8Array> =>
  [...Map.groupBy(getBlocks(dag, round), ({ author }) => author).values()].map(
    ([first]) => toBlockRef(first!).digest
  )
