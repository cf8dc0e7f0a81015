/** Detects and reports replicas whose states differ after the same slot. */
import { bytesEqual, toHex } from "../base/bytes.ts"
import type { NodeId } from "../base/NodeId.ts"
import { RankSet } from "../base/rankSet.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { Vote } from "../quorum/Vote.ts"

/**
 * Formats the message with which a replica halts when its state has diverged.
 *
 * @param slot the slot after which the state digests were compared
 * @param others the nodes whose digest differs from this replica's digest
 */
export const formatDivergence = (slot: number, others: ReadonlyArray<NodeId>): string =>
  `replica state diverged: its digest after slot ${slot} differs from that of nodes ` +
  `[${others.join(", ")}]; make the state machine deterministic and identical on every replica, ` +
  "then replace the replicas whose state is wrong"

/**
 * Detects that this node's state has diverged: a quorum agrees on a checkpoint digest that differs
 * from this node's digest.
 *
 * Fewer than a quorum, even f + 1 nodes, are not enough. If one other node had diverged, the f
 * Byzantine nodes could repeat its digest and make every healthy node halt.
 *
 * @param self this node's ID
 * @param system the group's quorum system
 * @param votes all votes for the checkpoint, including this node's vote
 * @returns the reason to halt, or `undefined` if there is no such quorum or this node has not voted
 */
export const checkDivergence = (
  self: NodeId,
  system: QuorumSystem,
  votes: ReadonlyArray<Vote<{ readonly slot: number; readonly digest: Uint8Array }>>
): string | undefined => {
  const ownVote = votes.find(({ from }) => from === self)?.message
  if (ownVote === undefined) return undefined
  const dissenting = votes.filter(({ message }) => !bytesEqual(message.digest, ownVote.digest))
  for (const matchingVotes of Map.groupBy(dissenting, ({ message }) =>
    toHex(message.digest)
  ).values()) {
    const nodes = matchingVotes.map(({ from }) => from)
    if (
      system.quorum.has(
        RankSet.of(
          system.size,
          nodes.map((node) => system.rank(node))
        )
      )
    )
      return formatDivergence(ownVote.slot, nodes)
  }
  return undefined
}
