/**
 * The startup barrier, which keeps a node out of the protocol until its peers have checked in.
 *
 * A starting node cannot rely on its local state alone, for two reasons:
 * - Its data directory may have been restored from an older copy. The WAL would then be missing
 *   messages that peers have received, and the node could contradict them.
 * - Its clock may be wrong. Client sessions are opened and evicted by cluster time, which the node
 *   derives from its peers' clocks.
 *
 * When a peer connects, it reports its clock and the last message that it received from this
 * node. The peer confirms the WAL if the WAL accounts for that message, and disputes it otherwise.
 * A durable node waits for every peer, since only one of them may have received the lost messages.
 * After `startWaitMs` it settles for a quorum, so that a failed peer cannot block a restart.
 *
 * Invariants:
 * - For a durable node, the barrier opens only after a quorum, including the node itself, has
 *   confirmed its WAL.
 * - The barrier stays closed once a correct peer is known to dispute the WAL.
 * - Byzantine peers alone cannot force a node to shut down by disputing its WAL.
 *
 * Detection of a stale WAL is best effort. If the peers that received the lost messages stay
 * unreachable past the timeout, the node starts anyway, and shuts down only when they reconnect.
 * See docs/decisions/0004-log-before-send.md for this trade-off.
 */
import type { Limits } from "../base/limits.ts"
import type { Clock } from "../base/ports.ts"
import { RankSet } from "../base/rankSet.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"

/** Decides when a node may start. The barrier sets no timers, so its owner polls {@link isOpen}. */
export class StartupBarrier {
  private readonly system: QuorumSystem
  private readonly durable: boolean
  private readonly clock: Clock
  /** The local time at which the node stops waiting for unreachable peers. */
  private deadlineMs: number
  /** This node, and the peers that have confirmed its WAL. */
  private readonly confirming: RankSet
  /** The peers that claim to have received messages that are missing from the WAL. */
  private readonly denying: RankSet

  constructor(
    system: QuorumSystem,
    selfRank: number,
    limits: Limits,
    clock: Clock,
    durable = true
  ) {
    this.system = system
    this.durable = durable
    this.clock = clock
    this.deadlineMs = clock.nowMs() + limits.startWaitMs
    this.confirming = RankSet.of(system.size, [selfRank])
    this.denying = new RankSet(system.size)
  }

  /** Records that a peer has no objection to the WAL. */
  confirm(rank: number): void {
    this.confirming.add(rank)
  }

  /**
   * Records that a peer claims to have received a message that is missing from the WAL.
   *
   * @returns true if the disputing peers must include a correct node, in which case the WAL is
   * stale and the caller must shut down
   */
  dispute(rank: number): boolean {
    this.denying.add(rank)
    return this.system.oneCorrect.has(this.denying)
  }

  /** Settles for a quorum at once. Call it only if the WAL cannot have been restored. */
  skipWait(): void {
    this.deadlineMs = 0
  }

  /** Whether the node may start participating in the protocol and serving clients. */
  get isOpen(): boolean {
    const { system, confirming, denying } = this
    const timedOut = this.clock.nowMs() >= this.deadlineMs
    if (system.oneCorrect.has(denying)) return false
    // A node without a WAL waits only to learn cluster time, and can fall back on its own clock.
    if (!system.quorum.has(confirming)) return timedOut && !this.durable
    // The first quorum is not enough for a durable node, because a slower peer may still dispute
    // the WAL. A dispute counts as a response, so that a false claim does not delay startup.
    // A Byzantine peer can be in both sets, and must count only once.
    const allResponded = confirming.clone().unionWith(denying).count === system.size
    return !this.durable || allResponded || timedOut
  }
}
