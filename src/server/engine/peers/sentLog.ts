/** Retains this node's phase messages for retransmission. peers.ts decides when to delete them. */
import { assert } from "../../../base/assert.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { LaneKey } from "../../../wire/messages/laneKey.ts"
import type { PhaseMessage } from "../../../wire/messages/message.ts"
import type { Range } from "../voting/lanes.ts"

/** The overhead that is charged for each message in addition to its body. */
const OVERHEAD_BYTES = 64
export const getMessageBytes = (message: PhaseMessage): number =>
  message.body.length + OVERHEAD_BYTES

/** The memory of a retained message with a tiny body, which is far more than its size on a link. */
const MEMORY_BYTES_MIN = 512
/** A log may always hold this many messages, so a lower limit applies only to their size. */
const UNCOUNTED_MESSAGES = 131_072

/**
 * The outgoing phase messages that some peer may still need, ordered by sequence number. Numbering
 * continues from the WAL after a restart. A *slot* is a position in the underlying array, and is
 * valid only until messages are deleted.
 */
export class SentLog {
  /** The sequence number of the newest message, or 0 before the first. */
  last = 0
  /** The messages up to this sequence number were created before the node last started. */
  lastReplayed = 0
  /** The log has no gaps from here on. Any earlier messages are those that `truncate` kept. */
  first = 1
  /** Sorted by sequence number. */
  private list: Array<PhaseMessage | undefined> = []
  /** Prefix sums: `starts[i]` is the total size of all messages added before `list[i]`. */
  private starts: Array<number> = []
  private head = 0
  private total = 0
  /** `truncate` has examined the messages up to here, and chose to keep those that remain. */
  private examined = 0

  get count(): number {
    return this.list.length - this.head
  }

  get bytes(): number {
    return this.count === 0 ? 0 : this.total - this.starts[this.head]!
  }

  /** The size of the messages that `truncate` has not examined yet. */
  get deletableBytes(): number {
    return this.bytesBetween(this.examined + 1, this.last + 1)
  }

  /** Returns the value of {@link bytes} at which the log is full, given its limit on memory. */
  getCapacity(bytesMax: number): number {
    const countMax = Math.max(UNCOUNTED_MESSAGES, bytesMax / MEMORY_BYTES_MIN)
    return this.count === 0 ? bytesMax : Math.min(bytesMax, (countMax * this.bytes) / this.count)
  }

  all(): ReadonlyArray<PhaseMessage> {
    return this.list.slice(this.head) as ReadonlyArray<PhaseMessage>
  }

  /** Restores the sequence numbers from a checkpoint, before its messages are replayed. */
  restoreNumbers(first: number, last: number): void {
    this.first = first
    this.last = last
  }

  push(message: PhaseMessage): void {
    const previous = this.list.length > this.head ? this.list.at(-1)!.sequence : 0
    assert(message.sequence > previous, "sequence numbers must increase")
    this.last = Math.max(this.last, message.sequence)
    this.list.push(message)
    this.starts.push(this.total)
    this.total += getMessageBytes(message)
  }

  /** Returns the slot of the first message whose sequence number is at least `sequence`. */
  findPosition(sequence: number): number {
    const { list, last } = this
    if (sequence > last) return list.length
    if (sequence >= this.first) return list.length - (last + 1 - sequence)
    let [low, high] = [this.head, list.length]
    while (low < high) {
      const middle = (low + high) >>> 1
      if (list[middle]!.sequence < sequence) low = middle + 1
      else high = middle
    }
    return low
  }

  /** Returns the message in a slot, or `undefined` if the slot is past the end. */
  at(slot: number): PhaseMessage | undefined {
    return this.list[slot]
  }

  /** Returns the size of the messages with sequence numbers in [from, to). */
  bytesBetween(from: number, to: number): number {
    return to <= from
      ? 0
      : this.bytesBefore(this.findPosition(to)) - this.bytesBefore(this.findPosition(from))
  }

  /** Returns the total size of all messages that were added before this slot. */
  bytesBefore(slot: number): number {
    return this.starts[slot] ?? this.total
  }

  /**
   * Withdraws a message that this node's message in a higher round has replaced. Deleting it would
   * leave a gap in the log, so it is readdressed to `self`, and no peer receives it.
   */
  supersede(message: PhaseMessage, self: NodeId): void {
    const slot = this.findPosition(message.sequence)
    if (this.list[slot]?.sequence === message.sequence) this.list[slot] = { ...message, to: [self] }
  }

  /** Deletes the messages up to `sequence`, which every peer has finished. */
  trim(sequence: number): void {
    assert(sequence <= this.last, "trimming must not pass the end of the sent log")
    assert(this.count > this.last - this.first, "the sent log must have no gaps from `first` on")
    if (sequence >= this.first) this.first = sequence + 1
    const { list } = this
    while (this.head < list.length && list[this.head]!.sequence <= sequence) {
      list[this.head++] = undefined
    }
    if (this.head > 1024 && this.head * 2 > list.length) {
      this.list = list.slice(this.head)
      this.starts = this.starts.slice(this.head)
      this.head = 0
    }
  }

  /**
   * Deletes the oldest messages, up to `sequence`, until `deletableBytes` is at most `bytesMax`.
   * Messages for which `keep` returns true remain, but no longer count as deletable.
   */
  truncate(sequence: number, bytesMax: number, keep: (message: PhaseMessage) => boolean): void {
    // A node with a full log calls this in every turn, so return early if nothing has advanced.
    if (sequence <= this.examined) return
    let excessBytes = this.deletableBytes - bytesMax
    for (let slot = this.findPosition(this.examined + 1); excessBytes > 0; slot++) {
      const message = this.list[slot]
      if (message === undefined || message.sequence > sequence) break
      excessBytes -= getMessageBytes(message)
      this.examined = message.sequence
    }
    this.sweep(keep)
  }

  /** Deletes the messages that `truncate` has examined, except those that `keep` selects. */
  sweep(keep: (message: PhaseMessage) => boolean): void {
    const { list, head } = this
    const end = this.findPosition(this.examined + 1)
    const kept: Array<PhaseMessage> = []
    for (let slot = head; slot < end; slot++) {
      const message = list[slot]!
      if (keep(message)) kept.push(message)
      else this.first = Math.max(this.first, message.sequence + 1)
    }
    if (kept.length === end - head) return
    const rest = list.slice(end) as ReadonlyArray<PhaseMessage>
    this.list = []
    this.starts = []
    this.head = 0
    for (const message of [...kept, ...rest]) this.push(message)
  }
}

/** The maximum number of messages that one turn scans, which takes about 0.1 ms. */
const SCAN_MESSAGES_MAX = 8192

/**
 * A peer's retransmission requests, merged into one index range per lane. The sent log is scanned
 * incrementally across turns, so that no request can stall a turn.
 */
export class Retransmissions {
  /** The ranges that the current scan is looking for. */
  private ranges = new Map<LaneKey, Range>()
  /** The ranges for the next scan. */
  private nextRanges = new Map<LaneKey, Range>()
  private cursor = 0
  private end = 0

  addRange(lane: LaneKey, range: Range): void {
    const existing = this.nextRanges.get(lane)
    const from = Math.min(range.from, existing?.from ?? range.from)
    const to = Math.max(range.to, existing?.to ?? range.to)
    this.nextRanges.set(lane, { from, to })
  }

  /** The number of lanes that wait for the next scan. */
  get laneCount(): number {
    return this.nextRanges.size
  }

  /** Whether all requested messages have been retransmitted. */
  get isIdle(): boolean {
    return this.ranges.size + this.nextRanges.size === 0
  }

  /**
   * Continues the scan, and retransmits the requested messages that it finds.
   * @param next the peer's cursor, where the scan stops because later messages will be sent anyway
   * @param send returns false if flow control prevents sending, which pauses the scan
   */
  scan(sent: SentLog, next: number, send: (message: PhaseMessage) => boolean): void {
    if (this.ranges.size === 0 && !this.begin(next)) return
    const stop = Math.min(this.end, next)
    let slot = sent.findPosition(this.cursor)
    for (let left = SCAN_MESSAGES_MAX; left > 0; left--) {
      const message = sent.at(slot++)
      if (message === undefined || message.sequence >= stop) return this.ranges.clear()
      this.cursor = message.sequence
      const range = this.ranges.get(message.lane)
      if (range === undefined || message.index < range.from || message.index >= range.to) continue
      if (!send(message)) return
    }
    this.cursor++
  }

  private begin(next: number): boolean {
    if (this.nextRanges.size === 0) return false
    const { ranges } = this
    this.ranges = this.nextRanges
    this.nextRanges = ranges
    this.cursor = 0
    this.end = next
    return true
  }
}
