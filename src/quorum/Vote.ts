import type { NodeId } from "../base/NodeId.ts"

/**
 * A message together with the member that sent it. In a node's handler, the message is one that
 * members exchange in a protocol phase. In a client, the message is a node's reply.
 *
 * @example
 * ```ts
 * import type { Vote } from "quorate"
 *
 * // Picks the reply with the highest version from the result of a quorum call.
 * export const newest = (replies: ReadonlyArray<Vote<{ version: number }>>) =>
 *   replies.reduce((best, reply) => (reply.message.version > best.message.version ? reply : best))
 * ```
 */
export interface Vote<V> {
  /** The member that sent the message. */
  readonly from: NodeId
  /** The decoded message. */
  readonly message: V
}

/**
 * The instance and round in which a node produced a tentative reply. In PBFT, these are the
 * sequence number and the view.
 * @inline
 */
export interface TentativePosition {
  readonly index: number
  readonly round: number
}
