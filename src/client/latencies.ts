/**
 * Estimates each member's latency as an exponentially weighted moving average (EWMA).
 *
 * The client times at most one request per member at once, and identifies that request by its
 * session and its index in the session. Each sample has a weight of 1/8 and is capped at twice the
 * average, so a single slow handler barely moves the estimate, whereas a slow node is detected
 * within a few calls. Members are identified by rank.
 *
 * @source RFC 6298, section 2 (the average) and section 3 (timing one request at a time)
 */
import type { LaneKey } from "../wire/messages/laneKey.ts"

const EWMA_WEIGHT = 1 / 8

/** Returns the average after a new sample. An infinite average has no samples yet. */
export const addSample = (averageMs: number, sampleMs: number): number => {
  const ms = Math.max(0, sampleMs)
  if (averageMs === Number.POSITIVE_INFINITY) return ms
  return averageMs + EWMA_WEIGHT * (Math.min(ms, Math.max(1, 2 * averageMs)) - averageMs)
}

class LatencyEstimate {
  /** The average, or infinity before the first sample. */
  ms = Number.POSITIVE_INFINITY
  /** Whether the node was too slow to answer a hedged call, and has sent no reply since. */
  isLate = false
  /** Identifies the request that is being timed. An index of 0 means that there is none. */
  session: LaneKey = ""
  index = 0
  /** The time at which the most recently timed request was sent. */
  sentMs = Number.NEGATIVE_INFINITY
}

export class LatencyTracker {
  private readonly staleMs: number
  private readonly byRank: ReadonlyArray<LatencyEstimate>

  /** @param staleMs the age at which an estimate is stale and a timed request is presumed lost */
  constructor(size: number, staleMs: number) {
    this.staleMs = staleMs
    this.byRank = Array.from({ length: size }, () => new LatencyEstimate())
  }

  /** Starts timing a request, unless an earlier request to the same node is still being timed. */
  recordSent(rank: number, session: LaneKey, index: number, nowMs: number): void {
    const node = this.byRank[rank]!
    if (node.index !== 0 && nowMs < node.sentMs + this.staleMs) return
    node.session = session
    node.index = index
    node.sentMs = nowMs
  }

  /** Records any reply, even to a call that has ended. Errors do not count as samples. */
  recordReply(
    rank: number,
    { session, index, code }: { session: LaneKey; index: number; code?: unknown },
    nowMs: () => number
  ): void {
    const node = this.byRank[rank]
    if (node === undefined) return
    node.isLate = false
    if (node.index !== index || node.session !== session) return
    node.index = 0
    if (code === undefined) node.ms = addSample(node.ms, nowMs() - node.sentMs)
  }

  /** Stops timing a request after a reconnection, because the old connection may have lost it. */
  linkUp(rank: number): void {
    this.byRank[rank]!.index = 0
  }

  /** Records that the node was too slow to answer a hedged call. It sorts last until it replies. */
  markLate(rank: number): void {
    this.byRank[rank]!.isLate = true
  }

  /** Returns the average latency in milliseconds, or `undefined` before the first sample. */
  get(rank: number): number | undefined {
    const { ms } = this.byRank[rank]!
    return ms === Number.POSITIVE_INFINITY ? undefined : ms
  }

  /** Returns true if no request to the node was timed recently, so its latency may have changed. */
  isStale(rank: number, nowMs: number): boolean {
    return nowMs >= this.byRank[rank]!.sentMs + this.staleMs
  }

  /** Sorts ranks by ascending latency. Late and unmeasured nodes come last. */
  sortByLatency(ranks: ReadonlyArray<number>): Array<number> {
    const msOf = (rank: number): number => {
      const { ms, isLate } = this.byRank[rank]!
      return isLate ? Number.POSITIVE_INFINITY : ms
    }
    return ranks.toSorted((a, b) => {
      const [latencyA, latencyB] = [msOf(a), msOf(b)]
      return latencyA === latencyB ? a - b : latencyA - latencyB
    })
  }
}
