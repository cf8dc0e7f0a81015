/**
 * The outgoing half of a channel. One frame per message would be expensive for small messages, and
 * would let a large message delay every other channel of the link.
 *
 * The queue therefore packs small envelopes into batches, and splits large ones into fragments.
 * Each batch reserves space for its frame header, so the link can frame it without a copy. Control
 * messages are queued separately, because they must be sent even without flow-control credit.
 *
 * Invariants:
 * - Ordinary messages are sent in the order in which they were queued.
 * - A batch or fragment is released only if the peer has granted credit for its whole frame.
 * - At most one control message per key is queued, and it is the most recent one.
 */
import { assert } from "../base/assert.ts"
import { Writer } from "../base/binary.ts"
import { acquireBytes, LARGE_BYTES_MIN } from "../base/buffers.ts"
import { sumLengths } from "../base/bytes.ts"
import { Fifo } from "../base/fifo.ts"
import type { Limits } from "../base/limits.ts"
import { appendMessage, encodeMessage } from "../wire/envelope.ts"
import {
  ENVELOPE_TAG,
  encodeMessageParts,
  FRAME_HEADER_BYTES_MAX,
  type FrameContent,
  type FrameParts
} from "../wire/frame.ts"
import type { Message } from "../wire/messages/message.ts"

/**
 * Returns the key of a control message, or `undefined` for an ordinary message. Control messages
 * need no credit, may overtake other messages, and replace any queued message with the same key.
 */
const getControlKey = (message: Message): string | undefined => {
  switch (message.kind) {
    case "progress":
    case "retransmit":
      return message.kind
    case "lagging":
      return `lagging ${message.lane}`
    case "retransmitLane":
      return `retransmitLane ${message.lane} ${message.from} ${message.to}`
    default:
      return undefined
  }
}

export const isControl = (message: Message): boolean => getControlKey(message) !== undefined

/** A frame consumes credit if it carries anything other than control messages. */
export const costsCredit = (content: FrameContent): boolean =>
  content.kind === "fragment" || (content.kind === "messages" && !content.messages.every(isControl))

/** Encoded envelopes. The first part starts with space for a frame header. */
export interface EncodedBatch {
  readonly kind: "batch"
  readonly parts: FrameParts
  readonly length: number
}
/** An envelope that is sent in fragments. */
interface LargeEnvelope {
  readonly kind: "large"
  readonly bytes: Uint8Array
  readonly length: number
}
type Piece = EncodedBatch | LargeEnvelope

const makeBatch = (parts: FrameParts): EncodedBatch => ({
  kind: "batch",
  parts,
  length: sumLengths(parts)
})

const BATCH_BYTES_MIN = 1024

/** The maximum encoded size of a control message. */
const CONTROL_BYTES_MAX = 64

/** The maximum framing overhead of a fragment. */
const FRAGMENT_EXTRA_BYTES = 64

/**
 * A channel's outgoing messages, which are encoded into batches while they wait for credit. The
 * queue has no size limit of its own, because `Channel.send` enforces `linkQueueBytesMax`.
 */
export class SendQueue {
  /** The cumulative frame bytes that were sent, and that the peer has granted. */
  sent = 0
  granted: number
  private readonly limits: Limits
  /** The open batch: space for a frame header, followed by `batchEnvelopes` envelopes. */
  private readonly batch = new Writer(BATCH_BYTES_MIN)
  private batchEnvelopes = 0
  private readonly pieces = new Fifo<Piece>()
  private pieceBytes = 0
  /** The number of bytes of the first piece that have already been sent as fragments. */
  private largeSent = 0
  private readonly control = new Map<string, Message>()

  constructor(limits: Limits) {
    this.limits = limits
    this.granted = limits.creditBytes
    this.beginBatch()
  }

  /** The size of the queued messages. */
  get bytes(): number {
    const control = this.control.size * CONTROL_BYTES_MAX
    return this.batch.length - FRAME_HEADER_BYTES_MAX + this.pieceBytes - this.largeSent + control
  }

  /** Whether a finished batch or a fragment is queued and has enough credit. */
  get full(): boolean {
    const first = this.pieces.peek()
    return first !== undefined && this.canSend(first)
  }

  /** True if `next` has something to send now. */
  get ready(): boolean {
    return this.control.size > 0 || (this.pieces.length > 0 ? this.full : this.canSendBatch)
  }

  push(message: Message): void {
    const key = getControlKey(message)
    if (key === undefined) return this.queue(message)
    // Deleting the key first moves the message to the end of the map's insertion order.
    this.control.delete(key)
    this.control.set(key, message)
  }

  /** Returns the next frame's content, or an encoded batch that is preceded by header space. */
  next(channel: number): FrameContent | EncodedBatch | undefined {
    const first = this.pieces.peek()
    if (first === undefined && this.batchEnvelopes > 0) {
      const bytes = this.takeBatch()
      if (bytes !== undefined) return makeBatch([bytes])
    }
    if (this.control.size > 0) return { kind: "messages", channel, messages: this.takeControl() }
    if (first === undefined || !this.canSend(first)) return undefined
    if (first.kind === "large") return this.takeFragment(channel, first.bytes)
    this.pieces.shift()
    this.pieceBytes -= first.length
    return first
  }

  clear(): void {
    this.beginBatch()
    this.pieces.clear()
    this.pieceBytes = 0
    this.control.clear()
    this.largeSent = 0
  }

  private queue(message: Message): void {
    const { bodyBytesMax, batchBytesTarget, batchEnvelopesTarget, fragmentBytes } = this.limits
    const bodyBytes = "body" in message ? message.body.length : 0
    assert(bodyBytes <= bodyBytesMax, "message body exceeds bodyBytesMax")
    if (bodyBytes > fragmentBytes) {
      if (this.batchEnvelopes > 0) this.endBatch()
      const bytes = encodeMessage(message)
      return this.add({ kind: "large", bytes, length: bytes.length })
    }
    // This message fills a frame by itself, so its body need not be copied into a batch.
    if (bodyBytes >= batchBytesTarget && bodyBytes >= LARGE_BYTES_MIN) {
      if (this.batchEnvelopes > 0) this.endBatch()
      return this.add(makeBatch(encodeMessageParts(message)))
    }
    const previousLength = this.batch.length
    appendMessage(this.batch, ENVELOPE_TAG, message)
    this.batchEnvelopes++
    if (this.batch.length - FRAME_HEADER_BYTES_MAX > batchBytesTarget && this.batchEnvelopes > 1) {
      this.add(makeBatch([this.batch.split(previousLength, FRAME_HEADER_BYTES_MAX)]))
      this.batchEnvelopes = 1
    } else if (this.batchEnvelopes >= batchEnvelopesTarget) this.endBatch()
  }

  private add(piece: Piece): void {
    this.pieces.push(piece)
    this.pieceBytes += piece.length
  }

  private hasCredit(bytes: number): boolean {
    return this.sent + bytes <= this.granted
  }
  private get canSendBatch(): boolean {
    return this.batchEnvelopes > 0 && this.hasCredit(this.batch.length)
  }
  private canSend({ kind, length }: Piece): boolean {
    if (kind === "batch") return this.hasCredit(length)
    const next = Math.min(length - this.largeSent, this.limits.fragmentBytes)
    return this.hasCredit(next + FRAGMENT_EXTRA_BYTES)
  }

  /** Removes and returns as many of the oldest control messages as fit in one frame. */
  private takeControl(): ReadonlyArray<Message> {
    const countMax = Math.floor(this.limits.batchBytesMax / CONTROL_BYTES_MAX) - 1
    const taken = [...this.control].slice(0, countMax)
    for (const [key] of taken) this.control.delete(key)
    return taken.map(([, message]) => message)
  }

  /** Removes and returns the open batch, with all control messages appended to save a frame. */
  private takeBatch(): Uint8Array | undefined {
    const bytesMax = this.batch.length + this.control.size * CONTROL_BYTES_MAX
    if (bytesMax > this.limits.batchBytesMax || !this.hasCredit(bytesMax)) return undefined
    // Clearing a map allocates a new table, even if the map is empty.
    if (this.control.size > 0) {
      for (const message of this.control.values()) appendMessage(this.batch, ENVELOPE_TAG, message)
      this.control.clear()
    }
    const { batch } = this
    const bytes = batch.length < LARGE_BYTES_MIN ? batch.take() : acquireBytes(batch.length)
    // After `take`, nothing is left to copy.
    batch.copyTo(bytes, 0)
    this.beginBatch()
    return bytes
  }

  private takeFragment(channel: number, envelope: Uint8Array): FrameContent {
    const start = this.largeSent
    const bytes = envelope.subarray(start, start + this.limits.fragmentBytes)
    const left = envelope.length - start - bytes.length
    this.largeSent = left === 0 ? 0 : start + bytes.length
    if (left === 0) {
      this.pieces.shift()
      this.pieceBytes -= envelope.length
    }
    return { kind: "fragment", channel, bytes, left }
  }

  private beginBatch(): void {
    this.batch.clear()
    this.batch.reserve(FRAME_HEADER_BYTES_MAX)
    this.batch.skip(FRAME_HEADER_BYTES_MAX)
    this.batchEnvelopes = 0
  }

  private endBatch(): void {
    this.add(makeBatch([this.batch.take()]))
    this.beginBatch()
  }
}
