import type { NodeId } from "../../base/NodeId.ts"
import { AND_EARLIER, PASSED_ON } from "../../server/engine/calls/abandonment.ts"
import { getOpenedMs, isSession, type LaneKey } from "../../wire/messages/laneKey.ts"
import type { PhaseMessage } from "../../wire/messages/message.ts"
import type { Fail } from "../linearizability/propertyViolation.ts"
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
  private readonly fail: Fail
  private readonly formatCall: CallFormatter
  /** The durable expiry watermark of each correct node, and the highest of them. */
  private readonly watermarksMs = new Map<NodeId, number>()
  private highestMs = 0
  /** The expiry watermarks of nodes that started without a WAL. */
  private readonly startWatermarksMs = new Map<NodeId, number>()
  /** The calls that a correct node has given up, and per session, the end of a prefix of them. */
  private readonly abandoned = new Set<CallKey>()
  private readonly abandonedUpTo = new Map<LaneKey, number>()

  constructor(fail: Fail, formatCall: CallFormatter) {
    this.formatCall = formatCall
    this.fail = fail
  }

  /** Records a node's notice that it has given up a call. */
  onAbandoned({ lane, index, round }: PhaseMessage): void {
    if (round === PASSED_ON) return
    if (round !== AND_EARLIER) this.abandoned.add(toCallKey(lane, index))
    else this.abandonedUpTo.set(lane, Math.max(index, this.abandonedUpTo.get(lane) ?? 0))
  }

  /** Returns true if a correct node has given up the call, or has evicted its session. */
  isAbandoned(key: CallKey): boolean {
    const separator = key.lastIndexOf("/")
    const upTo = this.abandonedUpTo.get(key.slice(0, separator)) ?? 0
    if (Number(key.slice(separator + 1)) <= upTo || this.abandoned.has(key)) return true
    return getOpenedMs(key) <= Math.max(this.highestMs, ...this.startWatermarksMs.values())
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
      const logged = `node ${node} logged expiry watermark ${watermarkMs}`
      const detail = `${logged}, expected more than ${previous}`
      this.fail({ property: "P7", nodes: [node], detail })
    }
    this.evictions++
    this.watermarksMs.set(node, watermarkMs)
    this.highestMs = Math.max(this.highestMs, watermarkMs)
  }

  onProcessed(node: NodeId, lane: LaneKey, index: number): void {
    if (!isSession(lane) || getOpenedMs(lane) > (this.watermarksMs.get(node) ?? 0)) return
    const instance = toCallKey(lane, index)
    const detail = `node ${node} processed ${this.formatCall(instance)} after evicting its session`
    this.fail({ property: "P7", nodes: [node], instance, detail })
  }
}
