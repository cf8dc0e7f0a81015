/**
 * A long delay in one direction between two endpoints, as caused by congestion or a full proxy
 * buffer. Unlike a partition, a delay loses no message and closes no connection. Nodes therefore
 * see the same messages at very different times, and time out on peers that are healthy.
 *
 * Invariant: no message is held beyond `untilMs`. The networks preserve the order of messages.
 */
export interface LinkDelay {
  /** The time for which each message is held, in milliseconds. */
  readonly delayMs: number
  /** The virtual time at which the delay ends and all held messages leave. */
  readonly untilMs: number
}

export const NO_DELAY: LinkDelay = { delayMs: 0, untilMs: 0 }

/** Returns the time at which a message that is sent at `nowMs` leaves. */
export const computeDepartureMs = ({ delayMs, untilMs }: LinkDelay, nowMs: number): number =>
  Math.max(nowMs, Math.min(nowMs + delayMs, untilMs))
