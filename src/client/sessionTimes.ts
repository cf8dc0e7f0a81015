/**
 * When a client's new sessions are opened. That depends on what the nodes have told, and not on the
 * client's clock: their times, and their expiry watermarks. A node runs no calls of sessions that
 * were opened at or below its watermark, which src/server/sessions.ts raises.
 */
import type { Limits } from "../base/limits.ts"
import type { Clock } from "../base/ports.ts"
import { GroupTime } from "../quorum/groupTime.ts"
import type { System } from "../quorum/QuorumSystem.ts"
import { EXPIRY_MS_MAX } from "../wire/messages/laneKey.ts"

/** The times in a node's hello. */
export interface NodeTimes {
  readonly clockMs: number
  readonly expiryWatermarkMs: number
}

export class SessionTimes {
  private readonly limits: Limits
  private readonly group: GroupTime
  /** By rank: the highest one, also where it is too far ahead to be believed yet. */
  private readonly watermarksMs: Array<number>
  private readonly isUp: (rank: number) => boolean

  /** @param isUp true while the link to a node is up */
  constructor(system: System, limits: Limits, clock: Clock, isUp: (rank: number) => boolean) {
    this.limits = limits
    this.isUp = isUp
    this.group = new GroupTime(system, clock)
    this.watermarksMs = new Array<number>(system.size).fill(0)
  }

  hello(rank: number, { clockMs, expiryWatermarkMs }: NodeTimes): void {
    this.expired(rank, expiryWatermarkMs)
    this.group.tell(rank, clockMs)
  }

  /**
   * Records a node's watermark, which also gives a lower bound on the node's time. After a start
   * without a log, the watermark is up to `sessionAheadMsMax` ahead of that time. Mistaking it for
   * the time would open a session so far ahead that every node rejects it as `too_early`.
   */
  expired(rank: number, watermarkMs: number): void {
    if (watermarkMs > EXPIRY_MS_MAX || watermarkMs <= this.watermarksMs[rank]!) return
    this.watermarksMs[rank] = watermarkMs
    const leastMs = watermarkMs - this.limits.sessionAheadMsMax
    if (leastMs > (this.group.ofNode(rank) ?? 0)) this.group.tell(rank, leastMs)
  }

  /** The time of a new session with one node; `undefined`: it has not told its time. */
  ofNode(rank: number): number | undefined {
    const nowMs = this.group.ofNode(rank)
    if (nowMs === undefined) return undefined
    return Math.max(Math.min(nowMs, EXPIRY_MS_MAX), this.watermarksMs[rank]! + 1)
  }

  /** False for a watermark that only a faulty node can have. */
  believes(watermarkMs: number): boolean {
    const { sessionAheadMsMax, retryMsMax } = this.limits
    return watermarkMs < this.group.nowMs() + sessionAheadMsMax + retryMsMax
  }

  /** The highest watermark that is believed. */
  private get highestMs(): number {
    return Math.max(...this.watermarksMs.filter((ms) => this.believes(ms)))
  }

  /**
   * Nodes that are missing to a quorum of hellos. While nodes without logs start, a hello counts
   * only as long as its link is up. Without a link the node may be starting too, and would refuse a
   * session that opens now.
   */
  get missing(): number {
    const starting = this.highestMs >= this.group.nowMs()
    return this.group.missing(starting ? this.isUp : undefined)
  }

  /** The time of a new session with the group; `undefined`: none may open yet. */
  ofGroup(): number | undefined {
    if (this.missing > 0) return undefined
    const { sessionAheadMsMax, retryMsMin } = this.limits
    const nowMs = this.group.nowMs()
    const highestMs = this.highestMs
    if (highestMs < nowMs) return nowMs
    // Nodes refuse sessions that are further ahead. Hellos take their time, so the nodes' times
    // differ a little. Nodes without logs have just started, and others may do so later.
    return Math.max(nowMs + sessionAheadMsMax - retryMsMin, highestMs + 1)
  }
}
