/** The states of an epoch's engine, and the message with which a node announces a transition. */

/**
 * The states of an engine, in order. It leaves `active` only once its epoch has a successor.
 * - `active`: The engine accepts calls.
 * - `closing`: Clients are sent to the successor, but their calls still execute here. An engine
 *   that has executed a stop sign skips this state.
 * - `over`: The engine permanently rejects every call that it has not already seen.
 */
export const EPOCH_STATES = ["active", "closing", "over"] as const

export type EpochState = (typeof EPOCH_STATES)[number]

/** A state transition, which a node logs and then sends to its peers. */
export interface EpochStatus {
  readonly kind: "epoch"
  readonly state: EpochState
  /** The encoded chain that leads clients to the successor. Peers are not sent it. */
  readonly chain: Uint8Array
}
