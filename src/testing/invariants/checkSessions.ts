import type { NodeId } from "../../base/NodeId.ts"
import { getOpenedMs, isSession, type LaneKey } from "../../wire/messages/laneKey.ts"
import { type CallFormatter, type CallKey, toCallKey } from "./callKey.ts"

/**
 * Checks that a node never processes a call in a session that it has evicted (guarantee P7).
 *
 * A node frees memory by raising its expiry watermark, which evicts sessions. The node then no
 * longer knows which of their calls it has processed, so processing a retry could execute a call
 * twice.
 */
export class SessionChecker {
  /** The number of times that a correct node has raised its expiry watermark. */
  evictions = 0
  private readonly fail: (reason: string) => void
  private readonly windowCalls: number
  private readonly formatCall: CallFormatter
  /** The durable expiry watermark of each correct node, and the highest of them. */
  private readonly watermarksMs = new Map<NodeId, number>()
  private highestMs = 0
  /** The expiry watermarks of nodes that started without a WAL. */
  private readonly startWatermarksMs = new Map<NodeId, number>()
  /** The highest index that a client used in each session. */
  private readonly newest = new Map<LaneKey, number>()

  constructor(fail: (reason: string) => void, windowCalls: number, formatCall: CallFormatter) {
    this.formatCall = formatCall
    this.fail = fail
    this.windowCalls = windowCalls
  }

  /** Records that a client has sent a call with this index, or has acknowledged up to it. */
  onIndexUsed(session: LaneKey, index: number): void {
    this.newest.set(session, Math.max(index, this.newest.get(session) ?? 0))
  }

  /**
   * Returns true if the client has since used an index that is at least `windowCalls` higher. Nodes
   * track only that many calls per session, so a slow node may abandon this call.
   */
  isBehindWindow(key: CallKey): boolean {
    const separator = key.lastIndexOf("/")
    const newest = this.newest.get(key.slice(0, separator)) ?? 0
    return Number(key.slice(separator + 1)) + this.windowCalls <= newest
  }

  onStart(node: NodeId, expiryWatermarkMs: number): void {
    this.startWatermarksMs.set(node, expiryWatermarkMs)
  }
  onStateLost(node: NodeId): void {
    this.startWatermarksMs.delete(node)
  }

  /** Records a logged expiry watermark, which must be higher than the node's previous one. */
  onEvicted(node: NodeId, watermarkMs: number): void {
    const previous = this.watermarksMs.get(node) ?? 0
    if (watermarkMs <= previous) {
      this.fail(
        `P7: node ${node} logged expiry watermark ${watermarkMs}, expected more than ${previous}`
      )
    }
    this.evictions++
    this.watermarksMs.set(node, watermarkMs)
    this.highestMs = Math.max(this.highestMs, watermarkMs)
  }

  onProcessed(node: NodeId, lane: LaneKey, index: number): void {
    if (!isSession(lane) || getOpenedMs(lane) > (this.watermarksMs.get(node) ?? 0)) return
    const call = this.formatCall(toCallKey(lane, index))
    this.fail(`P7: node ${node} processed ${call} after evicting its session`)
  }

  /** Returns true if a correct node has evicted the call's session, so the call may never end. */
  isEvicted(key: CallKey): boolean {
    return getOpenedMs(key) <= Math.max(this.highestMs, ...this.startWatermarksMs.values())
  }
}
