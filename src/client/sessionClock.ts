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
 * watermark starts at the top of that range, ahead of the current time. A multiparty call cannot
 * move to another session once it has been sent, so its session must also suit the members that are
 * not connected yet. In a non-durable group, any of them may have started just before the call. The
 * invariant is therefore that a new group session opens above every member's watermark: the one in
 * its hello, or else the one that it would have if it had started together with the call.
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

export interface SessionClockOptions {
  readonly system: QuorumSystem
  /** Whether the members have write-ahead logs. */
  readonly durable: boolean
  readonly limits: Limits
  readonly clock: Clock
  /** Returns true if the client is connected to the member at index `rank`. */
  readonly isUp: (rank: number) => boolean
}

export class SessionClock {
  private readonly durable: boolean
  private readonly limits: Limits
  private readonly clusterClock: ClusterClock
  /** The highest watermark that each member has reported, even if it is implausible. */
  readonly watermarksMs: Array<number>
  private readonly isUp: (rank: number) => boolean

  constructor({ system, durable, limits, clock, isUp }: SessionClockOptions) {
    this.durable = durable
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

  /** Whether a member that the client is not connected to may have just started without a log. */
  get mayMissWatermark(): boolean {
    return !this.durable && this.watermarksMs.some((_, rank) => !this.isUp(rank))
  }

  /**
   * Whether a member has recently started without a log. Its own clock counts too, because a member
   * that started alone with a slow clock raises its watermark after its hello.
   */
  private get isStarting(): boolean {
    const nowMs = this.clusterClock.nowMs()
    return this.watermarksMs.some((watermarkMs, rank) => {
      const nodeMs = this.durable ? undefined : this.clusterClock.getNodeMs(rank)
      return this.isPlausible(watermarkMs) && watermarkMs >= Math.min(nowMs, nodeMs ?? nowMs)
    })
  }

  /**
   * The number of further hellos that are needed to form a quorum.
   *
   * While nodes are starting without logs, only the hellos of connected nodes count. A disconnected
   * node may be restarting too. It would then come back with a higher watermark than in its last
   * hello, and reject a session that opened now.
   */
  get missingHellos(): number {
    return this.clusterClock.countMissing(this.isStarting ? this.isUp : undefined)
  }

  /**
   * Returns the opening time for a group session, or `undefined` before a quorum of hellos.
   *
   * @param callAgeMs the time since the start of the call that needs the session
   */
  getGroupOpenMs(callAgeMs = 0): number | undefined {
    if (this.missingHellos > 0) return undefined
    const { sessionAheadMsMax, retryMsMin } = this.limits
    const { mayMissWatermark } = this
    const nowMs = this.clusterClock.nowMs()
    if (!mayMissWatermark && !this.isStarting) return nowMs
    // Open the session almost as far ahead as nodes allow. The reported clocks are only
    // approximate, so leave a margin below that limit, and at least as much room above the
    // watermark of an unknown node that started together with the call.
    const marginMs = mayMissWatermark ? Math.min(retryMsMin, callAgeMs >> 1) : retryMsMin
    return Math.max(nowMs + sessionAheadMsMax - marginMs, this.highestMs + 1)
  }
}
