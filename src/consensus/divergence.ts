/** Reports replicas whose states differ after the same slot. */
import type { NodeId } from "../base/NodeId.ts"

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
