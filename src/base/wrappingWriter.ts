/**
 * Encodes a message around a large value without copying the value.
 *
 * A value is nested in a batch, a proposal, an envelope and a log record, each of which adds a few
 * bytes. The first encoding therefore leaves free space at both ends of its buffer, and the next
 * encoding writes its own bytes into that space. The saving is the allocation rather than the copy,
 * because V8 runs a full collection whenever `ArrayBuffer` memory has grown by 64 MiB.
 *
 * Invariants:
 * - A writer never changes bytes that it has returned. Only the latest and widest result in a
 *   buffer can be wrapped, so wrapping the same array a second time copies it.
 * - A result of `take` shares memory only with earlier results of `take`, and never with the
 *   application's own arrays.
 */
import { SHARED_BYTES_MAX, Writer } from "./binary.ts"
import { LARGE_BYTES_MIN, Slab } from "./buffers.ts"
import { concatAll } from "./bytes.ts"

/** The free space at each end of a new buffer. */
const ROOM_BYTES = 256

const slab = new Slab()

/** The encoded messages whose buffers still have unused space for an enclosing message. */
const wrappable = new WeakSet<Uint8Array>()

/** Makes later encodings copy `bytes`. Call it before passing them to code that may modify them. */
export const disown = (bytes: Uint8Array): Uint8Array => {
  if (bytes.length >= LARGE_BYTES_MIN) wrappable.delete(bytes)
  return bytes
}

/**
 * A writer that references large blocks instead of copying them. `length`, `copyTo` and `split`
 * omit those blocks.
 */
export class WrappingWriter extends Writer {
  /** The large blocks, each with the offset in the writer's own bytes at which it belongs. */
  private readonly borrowed: Array<{ at: number; readonly block: Uint8Array }> = []

  constructor(bytesMin: number) {
    super(bytesMin, SHARED_BYTES_MAX)
  }

  override block(block: Uint8Array): void {
    this.uint(block.length)
    if (block.length < LARGE_BYTES_MIN) this.raw(block)
    else this.borrowed.push({ at: this.length, block })
  }

  override endBlock(start: number, guess: number): void {
    const { borrowed, length } = this
    let first = borrowed.length
    let omittedBytes = 0
    while (first > 0 && borrowed[first - 1]!.at > start)
      omittedBytes += borrowed[--first]!.block.length
    super.endBlock(start, guess, omittedBytes)
    for (; first < borrowed.length; first++) borrowed[first]!.at += this.length - length
  }

  /** Returns the encoding, which must not be modified, and clears the writer. */
  override take(): Uint8Array {
    if (this.borrowed.length === 0 && this.length < LARGE_BYTES_MIN) return super.take()
    const parts = this.interleave(this.view())
    const whole = wrapInPlace(parts) ?? concatAll(parts, allocateWithRoom)
    wrappable.add(whole)
    this.clear()
    return whole
  }

  /**
   * Returns the encoding as parts for a vectored write, and clears the writer. The large blocks are
   * among the parts, and the caller owns the other parts, including the first.
   */
  takeParts(): ReadonlyArray<Uint8Array> {
    if (this.borrowed.length === 0) return [super.take()]
    const parts = this.interleave(concatAll([this.view()], (length) => slab.allocate(length)))
    this.clear()
    return parts
  }

  override clear(): void {
    super.clear()
    if (this.borrowed.length > 0) this.borrowed.length = 0
  }

  private interleave(own: Uint8Array): ReadonlyArray<Uint8Array> {
    const parts: Array<Uint8Array> = []
    let from = 0
    for (const { at, block } of this.borrowed) {
      parts.push(own.subarray(from, at), block)
      from = at
    }
    if (from < own.length) parts.push(own.subarray(from))
    return parts
  }
}

/** The space at the end grows with the size, because a log record may list a batch's commands. */
const allocateWithRoom = (length: number): Uint8Array =>
  new Uint8Array(new ArrayBuffer(length + 2 * ROOM_BYTES + (length >>> 7)), ROOM_BYTES, length)

/** Returns `undefined` unless there is exactly one large block, with enough space around it. */
const wrapInPlace = (parts: ReadonlyArray<Uint8Array>): Uint8Array | undefined => {
  const [head, block, tail] = parts as readonly [Uint8Array, Uint8Array?, Uint8Array?]
  if (block === undefined || parts.length > 3 || !wrappable.has(block)) return undefined
  const start = block.byteOffset - head.length
  const length = head.length + block.length + (tail?.length ?? 0)
  if (start < 0 || start + length > block.buffer.byteLength) return undefined
  wrappable.delete(block)
  const whole = new Uint8Array(block.buffer, start, length)
  whole.set(head)
  if (tail !== undefined) whole.set(tail, length - tail.length)
  return whole
}
