import type { Clock } from "../base/ports.ts"
import { RankSet } from "../base/rankSet.ts"
import { getQuorumValue, type QuorumSystem } from "./QuorumSystem.ts"

/**
 * Computes cluster time, a shared time that does not rely on any single machine's clock. Clients
 * stamp each session with its opening time, and nodes evict sessions by that stamp, so clients and
 * nodes must roughly agree on the time.
 *
 * A machine's clock may be wrong by years, so nodes report their time to each other and to clients.
 * Cluster time is the latest time that enough nodes have reached to include a correct node: the
 * highest report in a crash-tolerant group, or the (f + 1)th highest in a Byzantine group.
 * Byzantine nodes therefore cannot advance it by themselves. Until a quorum has reported, cluster
 * time equals the local time.
 *
 * Nodes are identified by rank.
 */
export class ClusterClock implements Clock {
  private readonly system: QuorumSystem
  private readonly clock: Clock
  private readonly startMs: number
  /** How far each node's reported time is ahead of the local clock, by rank. */
  private readonly offsets = new Map<number, number>()
  /** How far cluster time is ahead of the local clock. */
  private aheadMs = 0
  /** Set this to prevent later reports from moving cluster time backward. */
  isMonotonic = false

  /** @param clock the local clock, which must not jump */
  constructor(system: QuorumSystem, clock: Clock) {
    this.system = system
    this.clock = clock
    this.startMs = clock.nowMs()
  }

  /** Records that a node's clock currently reads `nowMs`. */
  record(rank: number, nowMs: number): void {
    this.offsets.set(rank, nowMs - this.clock.nowMs())
    if (this.countMissing() > 0) return
    const aheadMs = this.computeOffset(this.offsets)
    this.aheadMs = this.isMonotonic ? Math.max(aheadMs, this.aheadMs) : aheadMs
  }

  private computeOffset(offsets: Iterable<readonly [rank: number, aheadMs: number]>): number {
    const { oneCorrect, size } = this.system
    return getQuorumValue(oneCorrect, size, offsets) ?? 0
  }

  /**
   * Returns 0 if a quorum has reported its time. Otherwise, returns a lower bound on the number of
   * reports that are still needed.
   *
   * @param counts returns false for a node whose report should be ignored
   */
  countMissing(counts = (_rank: number): boolean => true): number {
    const { quorum, size } = this.system
    const reported = RankSet.of(size, [...this.offsets.keys()].filter(counts))
    return quorum.has(reported) ? 0 : Math.max(1, quorum.sizeMin - reported.count)
  }

  nowMs(): number {
    return this.clock.nowMs() + this.aheadMs
  }

  /**
   * Returns the cluster time at which this object was created, computed without the report of
   * `rank`. A node passes its own rank to get an estimate that relies only on its peers' clocks.
   */
  getStartMs(rank: number): number {
    return (
      this.startMs + this.computeOffset([...this.offsets].filter(([reporter]) => reporter !== rank))
    )
  }

  /** Estimates a node's current time. Returns `undefined` if the node has not reported it. */
  getNodeMs(rank: number): number | undefined {
    const aheadMs = this.offsets.get(rank)
    return aheadMs === undefined ? undefined : this.clock.nowMs() + aheadMs
  }
}
