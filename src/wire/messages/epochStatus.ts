/** The states of an epoch, and the message with which a node announces a transition. */

/**
 * The states of an epoch at one node, in order.
 * - `announced`: The members are connecting to each other, and clients are told to wait.
 * - `active`: The epoch accepts calls.
 * - `closing`: A next epoch exists. Clients are notified, but their calls still execute in this
 *   epoch. With a state machine, the epoch ends when the stop sign has been applied.
 * - `over`: The node permanently rejects every call that it has not already seen.
 */
export const EPOCH_STATES = ["announced", "active", "closing", "over"] as const

export type EpochState = (typeof EPOCH_STATES)[number]

export const hasReached = (state: EpochState, target: EpochState): boolean =>
  EPOCH_STATES.indexOf(state) >= EPOCH_STATES.indexOf(target)

/**
 * A state transition, which a node logs and then sends to its peers. An epoch never returns to an
 * earlier state, but its successor can be replaced while it is closing.
 */
export interface EpochStatus {
  readonly kind: "epoch"
  readonly state: EpochState
  /** The encoded configuration of the next epoch, in the states `closing` and `over`. */
  readonly next: Uint8Array
  /**
   * Whether the sender knows that enough members have begun this epoch for it to continue without
   * the earlier epochs. Once set, it stays set. See src/server/membership/epochs.ts.
   */
  readonly isEstablished?: boolean
  /** The sender's signature of the stop sign for `next`, if the protocol's requests are signed. */
  readonly signature?: Uint8Array
  /** Set by the receiver if the signature is invalid. */
  readonly forged?: true
}
