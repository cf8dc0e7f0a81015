/**
 * Failure detection for one link. A connection can break without either end being notified, and
 * proxies close connections that carry no traffic.
 *
 * Each end sends an empty frame after `keepAliveMs` without sending, and closes the link after
 * `silenceMsMax` without receiving. A frame only sets a flag, which the next tick converts into a
 * timestamp, so the hot path never reads the clock.
 *
 * Invariant: a link is declared dead only after two consecutive overdue ticks, so a pause of the
 * local process is not mistaken for a failure of the peer.
 */
import type { Limits } from "../base/limits.ts"

/** Decides when a quiet link needs a keep-alive, and when the link is dead. */
export class KeepAlive {
  private readonly limits: Limits
  /** Frames only set these flags, which `tick` converts into the timestamps below. */
  private didSend = true
  private didReceive = true
  private sentMs = 0
  private receivedMs = 0
  /** Whether the peer had been silent for `silenceMsMax` at the last tick. */
  private overdue = false

  constructor(limits: Limits) {
    this.limits = limits
  }

  recordSend(): void {
    this.didSend = true
  }
  recordReceive(): void {
    this.didReceive = true
  }

  /**
   * Returns "quiet" if a keep-alive is due, or "dead" to close the link. Call it every `tickMs`.
   */
  tick(nowMs: number): "alive" | "quiet" | "dead" {
    if (this.didReceive) this.receivedMs = nowMs
    if (this.didSend) this.sentMs = nowMs
    this.didReceive = this.didSend = false
    // A paused process may run its timers before it reads the data that arrived during the pause,
    // so the link is declared dead only after two consecutive overdue ticks.
    const wasOverdue = this.overdue
    this.overdue = nowMs - this.receivedMs >= this.limits.silenceMsMax
    if (wasOverdue && this.overdue) return "dead"
    return nowMs - this.sentMs >= this.limits.keepAliveMs ? "quiet" : "alive"
  }
}
