export interface Rate {
  /** Default: unlimited. */
  readonly messagesPerSecond?: number
  readonly bytesPerSecond: number
  /** A burst may be as large as the rate allows in this time. */
  readonly burstMs: number
}

/**
 * A token bucket, stored as the time at which it is full again.
 * @source Turner, New directions in communications (or which way to the information age?), IEEE
 * Communications Magazine, 1986; in this form ITU-T I.371, annex A (GCRA)
 */
export class RateLimiter {
  private readonly messageMs: number
  private readonly byteMs: number
  private readonly burstMs: number
  /** Times at which the rate has allowed all counted messages, and all counted bytes. */
  private messagesPaidMs = 0
  private bytesPaidMs = 0

  constructor({ messagesPerSecond = Number.POSITIVE_INFINITY, bytesPerSecond, burstMs }: Rate) {
    this.messageMs = 1_000 / messagesPerSecond
    this.byteMs = 1_000 / bytesPerSecond
    this.burstMs = burstMs
  }

  /** Milliseconds until the next message is within the rate; 0 if it is now. */
  waitMs(atMs: number): number {
    return Math.max(0, Math.max(this.messagesPaidMs, this.bytesPaidMs) - atMs - this.burstMs)
  }

  /** Counts a message, whether or not it is within the rate. Returns {@link waitMs} after it. */
  take(bytes: number, atMs: number): number {
    this.messagesPaidMs = Math.max(this.messagesPaidMs, atMs) + this.messageMs
    this.bytesPaidMs = Math.max(this.bytesPaidMs, atMs) + this.byteMs * bytes
    return this.waitMs(atMs)
  }

  /** Counts a message only if it is within the rate. */
  tryTake(bytes: number, atMs: number): boolean {
    if (this.waitMs(atMs) > 0) return false
    this.take(bytes, atMs)
    return true
  }

  /** Returns true if the whole burst is available again. */
  isIdle(atMs: number): boolean {
    return this.messagesPaidMs <= atMs && this.bytesPaidMs <= atMs
  }
}
