/**
 * Chooses the opening times of a client's sessions.
 *
 * A session's ID contains its opening time. A node accepts only a certain range of opening times
 * (see src/server/engine/calls/sessions.ts):
 * - The time must be above the node's expiry watermark. The node may have forgotten sessions up to
 *   the watermark, so accepting one of them could execute a call twice.
 * - The time must be at most `sessionAheadMsMax` ahead of the node's own time.
 *
 * A node that starts without a write-ahead log has forgotten every session that it accepted, so its
 * watermark starts at the top of that range, ahead of the current time.
 *
 * The client's own clock may be wrong, so it derives opening times from the clock and the watermark
 * in each node's hello. A group session is shared by all nodes, and is based on cluster time
 * (src/quorum/clusterClock.ts). The client ignores implausibly high watermarks, because a faulty
 * node could otherwise push the opening time so far ahead that the correct nodes would reject the
 * session.
 */
import type { Limits } from "../base/limits.ts"
import type { Clock } from "../base/ports.ts"
import { ClusterClock } from "../quorum/clusterClock.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import { EXPIRY_MS_MAX } from "../wire/messages/laneKey.ts"

/** The times in a node's hello. */
export interface PeerTimes {
  readonly clockMs: number
  readonly expiryWatermarkMs: number
}

export class SessionClock {
  private readonly limits: Limits
  private readonly clusterClock: ClusterClock
  /** The highest watermark that each member has reported, even if it is implausible. */
  readonly watermarksMs: Array<number>
  private readonly isUp: (rank: number) => boolean

  /** @param isUp returns true if the client is connected to the member at index `rank` */
  constructor(system: QuorumSystem, limits: Limits, clock: Clock, isUp: (rank: number) => boolean) {
    this.limits = limits
    this.isUp = isUp
    this.clusterClock = new ClusterClock(system, clock)
    this.watermarksMs = new Array<number>(system.size).fill(0)
  }

  handleHello(rank: number, { clockMs, expiryWatermarkMs }: PeerTimes): void {
    this.recordWatermark(rank, expiryWatermarkMs)
    this.clusterClock.record(rank, clockMs)
  }

  /**
   * Records a node's watermark. A watermark is never more than `sessionAheadMsMax` ahead of the
   * node's time, so subtracting that margin gives a lower bound on the time. The watermark itself
   * must not be taken as the time: the client could then open a session so far in the future that
   * every node would reject it as `too_early`.
   */
  recordWatermark(rank: number, watermarkMs: number): void {
    if (watermarkMs > EXPIRY_MS_MAX || watermarkMs <= this.watermarksMs[rank]!) return
    this.watermarksMs[rank] = watermarkMs
    const lowerBoundMs = watermarkMs - this.limits.sessionAheadMsMax
    if (lowerBoundMs > (this.clusterClock.getNodeMs(rank) ?? 0))
      this.clusterClock.record(rank, lowerBoundMs)
  }

  /** Returns the opening time for a session with one node, or `undefined` before its hello. */
  getNodeOpenMs(rank: number): number | undefined {
    const nowMs = this.clusterClock.getNodeMs(rank)
    if (nowMs === undefined) return undefined
    return Math.max(Math.min(nowMs, EXPIRY_MS_MAX), this.watermarksMs[rank]! + 1)
  }

  /** Returns false if a watermark is so far ahead that only a faulty node could report it. */
  isPlausible(watermarkMs: number): boolean {
    const { sessionAheadMsMax, retryMsMax } = this.limits
    return watermarkMs < this.clusterClock.nowMs() + sessionAheadMsMax + retryMsMax
  }

  /** The highest plausible watermark. */
  private get highestMs(): number {
    return Math.max(...this.watermarksMs.filter((ms) => this.isPlausible(ms)))
  }

  /**
   * The number of further hellos that are needed to form a quorum.
   *
   * If a watermark is ahead of cluster time, nodes have just started without logs, and only the
   * hellos of connected nodes count. A disconnected node may be restarting too. It would then come
   * back with a higher watermark than in its last hello, and reject a session that opened now.
   */
  get missingHellos(): number {
    const starting = this.highestMs >= this.clusterClock.nowMs()
    return this.clusterClock.countMissing(starting ? this.isUp : undefined)
  }

  /** Returns the opening time for a group session, or `undefined` before a quorum of hellos. */
  getGroupOpenMs(): number | undefined {
    if (this.missingHellos > 0) return undefined
    const { sessionAheadMsMax, retryMsMin } = this.limits
    const nowMs = this.clusterClock.nowMs()
    const highestMs = this.highestMs
    if (highestMs < nowMs) return nowMs
    // Some nodes have just started without logs. Nodes that start a little later will have even
    // higher watermarks, so open the session almost as far ahead as nodes allow. Stay `retryMsMin`
    // below that limit as a safety margin, because the reported clocks are only approximate.
    return Math.max(nowMs + sessionAheadMsMax - retryMsMin, highestMs + 1)
  }
}
