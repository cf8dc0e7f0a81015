/**
 * Monitors a node's health, and explains slow calls to the operator.
 *
 * Timing each call would slow calls down, so the monitor takes a sample on each tick instead. A
 * sample records the leader, the connected peers, the reason why calls are waiting, and the number
 * of the newest call.
 *
 * Calls are numbered in arrival order. If the oldest pending call had already arrived when the
 * sample from a second ago was taken, that call has been waiting for at least a second and is slow.
 * The reasons in the samples since then show where the time was spent.
 */

import type { NodeId } from "../base/NodeId.ts"
import type { EngineStatus } from "../server/engine/status.ts"

/** The `reason` annotation of a line that the monitor logs. */
type HealthChange = "unreachable" | "reconnected" | "slow" | "recovered" | "effect_slow"

/** The reasons why calls wait, in order of precedence. Only the first that applies is reported. */
const WAIT_REASONS = {
  process_paused: "the process was paused",
  catching_up: "this node was catching up",
  no_quorum: "no quorum was connected",
  disk: "the disk was writing",
  effect: "an Effect on this node had not finished",
  no_leader: "no leader made progress",
  /** This node has found no local cause, so the calls must be waiting for other members. */
  awaiting_peers: "the group had not responded"
} as const
type WaitReason = keyof typeof WAIT_REASONS

/** The parts of a node's endpoint that the monitor reads. */
interface MonitoredEndpoint {
  readonly isParticipating: boolean
  /** Returns `undefined` if the member is not connected. */
  readonly channelTo: (member: NodeId) => unknown
}
type NamedPeer = readonly [member: NodeId, name: string]
type MonitoredStatus = Pick<
  EngineStatus,
  "isLagging" | "leader" | "pendingCalls" | "awaitsEffect" | "listEffects"
>

/**
 * The grace period before a missing leader is reported. A leader with a slow disk can be briefly
 * unresponsive, and a failover normally completes within this time.
 */
const LEADERLESS_MS = 2_000
/** The grace period before a peer is reported as unreachable. Most links reconnect sooner. */
const UNREACHABLE_MS = 3_000
/** A call that is pending for longer than this is slow. */
const SLOW_CALL_MS = 1_000
/** The minimum time between two lines about slow Effects. */
const EFFECT_REPEAT_MS = 60_000
/** If a WAL write takes longer than this, the disk is blamed for the waiting calls. */
const SLOW_WRITE_MS = 50
/** A longer gap between ticks shows that the process was busy or paused. */
const LATE_TICK_MS = 100

interface TickSample {
  readonly atMs: number
  /** The time since the previous sample, all of which is attributed to `reason`. */
  readonly elapsedMs: number
  readonly reason: WaitReason
  /** The number of the newest call, by protocol. */
  readonly newest: ReadonlyArray<number>
}

/**
 * Returns a warning if the last checkpoint is close to the size limit for state transfer. Beyond
 * that limit, a lagging node could no longer catch up. If the application does not report the size
 * of its state, the operator receives no other warning.
 */
export const checkCheckpointSize = (bytes: number, fetchBytesMax: number): string | undefined =>
  bytes < 0.8 * fetchBytesMax
    ? undefined
    : `checkpoint is nearly too large for state transfer: ${bytes} bytes (limit: ` +
      `${fetchBytesMax}); delete data or raise stateBytesMax`

export class HealthMonitor {
  /** The leader, 0 if there has been none for a while, or `undefined` in a leaderless protocol. */
  leader: NodeId | 0 | undefined
  /** The most recent leader, and the last time at which it was observed. */
  private lastLeader: { readonly leader: NodeId; readonly atMs: number } | undefined
  private reason: WaitReason = "no_quorum"
  private readonly endpoint: MonitoredEndpoint
  private readonly status: MonitoredStatus
  private readonly writingMs: () => number
  private readonly getPeers: () => ReadonlyArray<NamedPeer>
  private readonly report: (line: string, reason: HealthChange, peer?: NodeId) => void
  private readonly onLeaderChange: (by: NodeId | 0, replaced?: NodeId) => void
  /** When each peer was last connected, and whether it has been reported as unreachable. */
  private readonly seen = new Map<NodeId, { atMs: number; isUnreachable: boolean }>()
  /** The samples of the last second, oldest first. */
  private samples: Array<TickSample> = []
  /** The time spent on each reason during the current slowdown, if there is one. */
  private slowMs: Map<WaitReason, number> | undefined
  private effectsDueMs = 0

  constructor(options: {
    readonly endpoint: MonitoredEndpoint
    readonly status: MonitoredStatus
    /** Returns the age of the WAL write in flight, or 0 if there is none. */
    readonly writingMs: () => number
    /** Returns the peers that should be connected. */
    readonly others: () => ReadonlyArray<NamedPeer>
    /** @param about the member that the log line concerns */
    readonly report: (line: string, reason: HealthChange, peer?: NodeId) => void
    /**
     * Called when the leader changes. `by` is the new leader, or 0 if there is none.
     * @param replaced the previous leader, if a different member has taken over from it
     */
    readonly onLeaderChange: (by: NodeId | 0, replaced?: NodeId) => void
  }) {
    this.endpoint = options.endpoint
    this.status = options.status
    this.writingMs = options.writingMs
    this.getPeers = options.others
    this.report = options.report
    this.onLeaderChange = options.onLeaderChange
  }

  /** Takes a sample. Call this every `tickMs`. */
  tick(atMs: number): void {
    const { pendingCalls } = this.status
    this.checkLeader(atMs)
    this.checkPeers(atMs)
    if (atMs >= this.effectsDueMs) this.checkEffects(atMs)
    if (pendingCalls.every(({ count }) => count === 0)) {
      this.samples = []
      return this.recordRecovered()
    }
    const elapsedMs = atMs - (this.samples.at(-1)?.atMs ?? atMs)
    this.reason = elapsedMs > LATE_TICK_MS ? "process_paused" : this.findReason()
    const { reason } = this
    const sample = { atMs, elapsedMs, reason, newest: pendingCalls.map(({ newest }) => newest) }
    this.samples.push(sample)
    while (this.samples.length > 1 && this.samples[1]!.atMs <= atMs - SLOW_CALL_MS)
      this.samples.shift()
    const [oldestSample] = this.samples
    const isSlow =
      oldestSample!.atMs <= atMs - SLOW_CALL_MS &&
      pendingCalls.some(
        ({ oldest }, i) => oldest !== undefined && oldest.number <= oldestSample!.newest[i]!
      )
    if (isSlow) this.recordSlow(sample)
    else this.recordRecovered()
  }

  /**
   * The number of pending calls by reason. Calls are not diagnosed individually, so all of them are
   * attributed to the reason in the latest sample.
   */
  get waiting(): { readonly [reason: string]: number } {
    const { pendingCalls } = this.status
    const count = pendingCalls.reduce((sum, calls) => sum + calls.count, 0)
    const none = Object.fromEntries(Object.keys(WAIT_REASONS).map((reason) => [reason, 0]))
    return { ...none, [this.reason]: count }
  }

  private checkLeader(atMs: number): void {
    const { leader } = this.status
    if (leader === undefined) return
    const { lastLeader } = this
    if (leader > 0) this.lastLeader = { leader, atMs }
    else if (lastLeader !== undefined && atMs - lastLeader.atMs < LEADERLESS_MS) return
    const replaced = leader > 0 && lastLeader?.leader !== leader ? lastLeader?.leader : undefined
    if (leader !== this.leader) this.onLeaderChange(leader, replaced)
    this.leader = leader
  }

  /**
   * Reports peers that disconnect or reconnect. Calls may be unaffected, so nothing else would tell
   * the operator that the group now tolerates one fewer failure. A peer is not reported until it
   * has connected once, so members that start at different times cause no warnings.
   */
  private checkPeers(atMs: number): void {
    for (const [member, name] of this.getPeers()) {
      const seen = this.seen.get(member)
      if (this.endpoint.channelTo(member) === undefined) {
        if (seen === undefined || seen.isUnreachable || atMs - seen.atMs < UNREACHABLE_MS) continue
        seen.isUnreachable = true
        this.report(
          `peer unreachable: ${name} has been disconnected for ${UNREACHABLE_MS / 1_000} s`,
          "unreachable",
          member
        )
      } else if (seen === undefined) this.seen.set(member, { atMs, isUnreachable: false })
      else {
        const downMs = atMs - seen.atMs
        if (seen.isUnreachable)
          this.report(
            `peer reconnected: ${name} was unreachable for ${Math.round(downMs / 1_000)} s`,
            "reconnected",
            member
          )
        seen.isUnreachable = false
        seen.atMs = atMs
      }
    }
  }

  /** Names the attempt that has run the longest. The engine reports those that fail. */
  private checkEffects(atMs: number): void {
    const slow = this.status.listEffects().filter(({ runningMs = 0 }) => runningMs > SLOW_CALL_MS)
    const [slowest] = slow.toSorted((a, b) => b.runningMs! - a.runningMs!)
    this.effectsDueMs = atMs + (slowest === undefined ? SLOW_CALL_MS : EFFECT_REPEAT_MS)
    if (slowest === undefined) return
    const { handler, key, runningMs = 0 } = slowest
    const duration = `has been running for ${Math.round(runningMs / 1_000)} s`
    this.report(`slow Effect: the Effect of ${handler} ${duration} (call ${key})`, "effect_slow")
  }

  private findReason(): WaitReason {
    if (!this.endpoint.isParticipating) return this.status.isLagging ? "catching_up" : "no_quorum"
    if (this.writingMs() > SLOW_WRITE_MS) return "disk"
    if (this.status.awaitsEffect) return "effect"
    return this.status.leader === 0 ? "no_leader" : "awaiting_peers"
  }

  private recordSlow(sample: TickSample): void {
    const isNewSlowdown = this.slowMs === undefined
    const slowMs = (this.slowMs ??= new Map())
    for (const { reason, elapsedMs } of isNewSlowdown ? this.samples.slice(1) : [sample])
      slowMs.set(reason, (slowMs.get(reason) ?? 0) + elapsedMs)
    if (isNewSlowdown)
      this.report(
        `slow calls: latency exceeds ${SLOW_CALL_MS} ms; cause: ${formatWaitTimes(slowMs)}`,
        "slow"
      )
  }

  private recordRecovered(): void {
    if (this.slowMs !== undefined)
      this.report(
        `call latency recovered; cause of the slowdown: ${formatWaitTimes(this.slowMs)}`,
        "recovered"
      )
    this.slowMs = undefined
  }
}

/** Formats the time spent on each reason, longest first. */
const formatWaitTimes = (slowMs: ReadonlyMap<WaitReason, number>): string =>
  [...slowMs]
    .sort(([, a], [, b]) => b - a)
    .map(([reason, ms]) => `${WAIT_REASONS[reason]} for ${Math.round(ms)} ms`)
    .join(", ")
