/**
 * How long each member takes to reply to this client. Each reply moves the average by an eighth of
 * the difference, and counts as at most twice the average. So a slow handler changes little, and a
 * slow node is noticed after some calls.
 * @source RFC 6298, section 2, for the average; section 3 for one timed request at a time
 */
import type { LaneKey } from "../wire/messages/laneKey.ts"

const EWMA_WEIGHT = 1 / 8

class LatencyEstimate {
  /** Infinity: not measured yet. */
  ms = Number.POSITIVE_INFINITY
  /** A hedged call has waited for the node in vain, and no reply came since. */
  isLate = false
  /** The request that is timed; index 0: none. */
  session: LaneKey = ""
  index = 0
  /** When a request was timed last. */
  sentMs = Number.NEGATIVE_INFINITY
}

export class LatencyTracker {
  private readonly staleMs: number
  private readonly byRank: ReadonlyArray<LatencyEstimate>

  /** @param staleMs after so long a node is measured again, and a lost request is given up */
  constructor(size: number, staleMs: number) {
    this.staleMs = staleMs
    this.byRank = Array.from({ length: size }, () => new LatencyEstimate())
  }

  /** A request leaves that the node answers on its own. */
  recordSent(rank: number, session: LaneKey, index: number, nowMs: number): void {
    const node = this.byRank[rank]!
    if (node.index !== 0 && nowMs < node.sentMs + this.staleMs) return
    node.session = session
    node.index = index
    node.sentMs = nowMs
  }

  /** Any reply came, also to a call that is over. A refusal tells nothing about the latency. */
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
    if (code !== undefined) return
    const ms = Math.max(0, nowMs() - node.sentMs)
    if (node.ms === Number.POSITIVE_INFINITY) node.ms = ms
    else node.ms += EWMA_WEIGHT * (Math.min(ms, Math.max(1, 2 * node.ms)) - node.ms)
  }

  /** The link to the node is new. The old one may have lost the timed request. */
  linkUp(rank: number): void {
    this.byRank[rank]!.index = 0
  }

  /** A hedged call waits for the node no longer. */
  markLate(rank: number): void {
    this.byRank[rank]!.isLate = true
  }

  /** Milliseconds, smoothed; `undefined`: not measured yet. */
  get(rank: number): number | undefined {
    const { ms } = this.byRank[rank]!
    return ms === Number.POSITIVE_INFINITY ? undefined : ms
  }

  /** True if the node has had no request for so long that its latency may have changed. */
  isStale(rank: number, nowMs: number): boolean {
    return nowMs >= this.byRank[rank]!.sentMs + this.staleMs
  }

  /** Returns the ranks with the nearest first. Nodes that are late or not measured come last. */
  sortByLatency(ranks: ReadonlyArray<number>): Array<number> {
    const msOf = (rank: number): number => {
      const { ms, isLate } = this.byRank[rank]!
      return isLate ? Number.POSITIVE_INFINITY : ms
    }
    return ranks.toSorted((a, b) => {
      const [one, other] = [msOf(a), msOf(b)]
      return one === other ? a - b : one - other
    })
  }
}
