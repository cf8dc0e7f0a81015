/**
 * A reader and a writer for the subset of the protobuf wire format that Quorate's network frames
 * and write-ahead log records use.
 *
 * Unlike `@bufbuild/protobuf/wire`, they represent 64-bit integers as numbers, which limits them to
 * 2^53 - 1, and the reader does not throw on malformed input. Both classes run for every message,
 * so they avoid allocations.
 */
import { assert } from "./assert.ts"
import { HEAP_BYTES_MAX, SLAB_SHARE_MAX, Slab } from "./buffers.ts"
import { NO_BYTES } from "./bytes.ts"
import { decodeUtf8, encoder, SHORT_STRING_LENGTH } from "./utf8.ts"

export const UINT32_MAX = 0xffff_ffff
/** A safe integer has 53 bits: seven varint bytes of 7 bits each, and 4 bits in the last byte. */
const VARINT_BYTES_MAX = 8
const VARINT_LAST_MAX = 15
const TAG_BYTES_MAX = 5
/** The longest varint that protobuf allows. It is accepted only in fields that are skipped. */
const VARINT_BYTES_SKIPPED_MAX = 10
/**
 * The largest buffer that a writer keeps between messages by default. The limit is small because a
 * node has a writer for each of its connections.
 */
const RETAINED_BYTES_MAX = 65_536
/**
 * The largest buffer to keep in a writer that the whole process shares. Keeping a large buffer pays
 * off because the first write to fresh memory takes ten times as long as later writes.
 */
export const SHARED_BYTES_MAX = 4 * 2 ** 20
/**
 * A UTF-16 code unit takes at most three bytes in UTF-8. A string of up to this length therefore
 * takes less than 2^28 bytes, a length that fits in a four-byte varint.
 */
const LONG_STRING_LENGTH = 2 ** 26
/** Up to this size, a loop copies faster than `TypedArray.prototype.set`. */
const COPY_LOOP_BYTES = 32

/**
 * Encodes values into a reusable, growable buffer. Call `reserve` first, because the other methods
 * do not check bounds. The caller may keep the result of `take`, but its underlying `ArrayBuffer`
 * may be shared with other arrays.
 */
export class Writer {
  private bytes: Uint8Array
  private at = 0
  private readonly bytesMin: number
  private readonly retainedBytesMax: number

  /** @param retainedBytesMax the size of the largest buffer that is kept for the next message */
  constructor(bytesMin: number, retainedBytesMax = RETAINED_BYTES_MAX) {
    this.bytesMin = bytesMin
    this.retainedBytesMax = retainedBytesMax
    this.bytes = new Uint8Array(bytesMin)
  }

  /** The number of bytes written since the last `clear`. */
  get length(): number {
    return this.at
  }

  /** Ensures that the buffer has capacity for `count` more bytes. */
  reserve(count: number): void {
    const needed = this.at + count
    if (needed <= this.bytes.length) return
    const grown = new Uint8Array(Math.max(needed, 2 * this.bytes.length))
    grown.set(this.bytes.subarray(0, this.at))
    this.bytes = grown
  }

  byte(value: number): void {
    this.bytes[this.at++] = value
  }

  /** Writes a varint, which takes 1 to 8 bytes. */
  uint(value: number): void {
    assert(Number.isSafeInteger(value) && value >= 0, "counter must be an integer in [0, 2^53)")
    const bytes = this.bytes
    let at = this.at
    while (value > 0x7fff_ffff) {
      bytes[at++] = (value % 128) | 0x80
      value = Math.floor(value / 128)
    }
    while (value > 0x7f) {
      bytes[at++] = (value & 0x7f) | 0x80
      value >>>= 7
    }
    bytes[at++] = value
    this.at = at
  }

  fixed32(value: number): void {
    assert(value >>> 0 === value, "fixed32 must be an integer in [0, 2^32)")
    const bytes = this.bytes
    const at = this.at
    bytes[at] = value & 0xff
    bytes[at + 1] = (value >>> 8) & 0xff
    bytes[at + 2] = (value >>> 16) & 0xff
    bytes[at + 3] = value >>> 24
    this.at = at + 4
  }

  raw(value: Uint8Array): void {
    const bytes = this.bytes
    const at = this.at
    const length = value.length
    if (length <= COPY_LOOP_BYTES) {
      for (let i = 0; i < length; i++) bytes[at + i] = value[i]!
    } else {
      bytes.set(value, at)
    }
    this.at = at + length
  }

  /** Writes length-prefixed bytes. */
  block(value: Uint8Array): void {
    this.uint(value.length)
    this.raw(value)
  }

  /** Writes a length-prefixed string with one byte per character. */
  latin1(value: string): void {
    const length = value.length
    this.uint(length)
    const bytes = this.bytes
    const at = this.at
    for (let i = 0; i < length; i++) bytes[at + i] = value.charCodeAt(i)
    this.at = at + length
  }

  /**
   * Writes a length-prefixed UTF-8 string, replacing lone surrogates with U+FFFD. The caller must
   * reserve `3 * value.length + 4` bytes.
   */
  text(value: string): void {
    if (value.length < SHORT_STRING_LENGTH && this.ascii(value)) return
    // `beginBlock` supports a length prefix of at most four bytes.
    if (value.length > LONG_STRING_LENGTH) return this.block(encoder.encode(value))
    const start = this.beginBlock(value.length)
    this.at += encoder.encodeInto(value, this.bytes.subarray(start)).written
    this.endBlock(start, value.length)
  }

  /** The fast path of `text`. Returns false and writes nothing if the string is not ASCII. */
  private ascii(value: string): boolean {
    const start = this.at
    const { length } = value
    this.uint(length)
    const { bytes, at } = this
    for (let i = 0; i < length; i++) {
      const unit = value.charCodeAt(i)
      if (unit > 0x7f) {
        this.at = start
        return false
      }
      bytes[at + i] = unit
    }
    this.at = at + length
    return true
  }

  /**
   * Starts a length-prefixed block whose length is not known yet. The caller must reserve 4 bytes
   * in addition to the contents.
   *
   * @param guess the expected length, which determines how many bytes are left for the length
   * prefix. If the actual prefix has a different size, `endBlock` moves the contents to fit.
   * @returns the `start` offset to pass to `endBlock`
   */
  beginBlock(guess: number): number {
    this.at += varintLength(guess)
    return this.at
  }

  /**
   * Fills in the length prefix of the block that `beginBlock(guess)` started.
   *
   * @param omittedBytes the size of any contents that are not in this writer's buffer
   */
  endBlock(start: number, guess: number, omittedBytes = 0): void {
    const length = this.at - start
    const prefix = varintLength(guess)
    const shift = varintLength(length + omittedBytes) - prefix
    if (shift !== 0) this.bytes.copyWithin(start + shift, start, this.at)
    this.at = start - prefix
    this.uint(length + omittedBytes)
    this.at += length
  }

  /** Leaves a gap of `count` bytes to be filled in later. */
  skip(count: number): void {
    this.at += count
  }

  /** Returns a copy of all bytes written, and clears the writer. */
  take(): Uint8Array {
    assert(this.at <= this.bytes.length, "write exceeded the reserved capacity")
    const taken = copyPrefix(this.bytes, this.at)
    this.clear()
    return taken
  }

  /** Removes and returns the bytes from offset `start`. */
  takeFrom(start: number): Uint8Array {
    const taken = this.view().slice(start)
    this.at = start
    return taken
  }

  /** Returns the written bytes, which are valid only until the writer is used again. */
  protected view(): Uint8Array {
    assert(this.at <= this.bytes.length, "write exceeded the reserved capacity")
    return this.bytes.subarray(0, this.at)
  }

  /** Copies the written bytes into `bytes` at offset `at`. The destination must be large enough. */
  copyTo(bytes: Uint8Array, at: number): void {
    if (this.at > COPY_LOOP_BYTES) bytes.set(this.bytes.subarray(0, this.at), at)
    else for (let i = 0; i < this.at; i++) bytes[at + i] = this.bytes[i]!
  }

  /**
   * Removes and returns the bytes before offset `end`. The remaining bytes move to offset `head`,
   * which leaves a gap at the start of the buffer for the caller to fill in later.
   */
  split(end: number, head: number): Uint8Array {
    assert(this.at <= this.bytes.length && head <= end, "write exceeded the reserved capacity")
    const taken = this.bytes.slice(0, end)
    this.bytes.copyWithin(head, end, this.at)
    this.at = head + this.at - end
    return taken
  }

  clear(): void {
    this.at = 0
    if (this.bytes.length > this.retainedBytesMax) this.bytes = new Uint8Array(this.bytesMin)
  }
}

const slab = new Slab()

const copyPrefix = (bytes: Uint8Array, length: number): Uint8Array => {
  if (length <= HEAP_BYTES_MAX || length > SLAB_SHARE_MAX) return bytes.slice(0, length)
  const copy = slab.allocate(length)
  copy.set(bytes.subarray(0, length))
  return copy
}

const varintLength = (value: number): number =>
  value < 0x80 ? 1 : value < 0x4000 ? 2 : value < 0x20_0000 ? 3 : 4

/** Counts the varints that this thread has decoded, which is a measure of its decoding work. */
export const DECODED = { varints: 0 }

/**
 * Decodes values from a range of bytes. It never throws: the first malformed value sets `ok` to
 * false and moves to the end of the range, so that loops over `hasMore` terminate. Later reads
 * return zero, so the caller needs to check `ok` only once, at the end.
 */
export class Reader {
  bytes: Uint8Array = NO_BYTES
  at = 0
  end = 0
  ok = true

  set(bytes: Uint8Array, start: number, end: number): void {
    // `copy` relies on `slice` returning a copy, but the `slice` of a Node.js `Buffer` returns a
    // view. Wrap any subclass in a plain `Uint8Array` to get the standard behavior.
    const plain = bytes.constructor === Uint8Array
    this.bytes = plain ? bytes : new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)
    this.ok = start >= 0 && start <= end && end <= bytes.length
    this.at = this.ok ? start : 0
    this.end = this.ok ? end : 0
  }

  get hasMore(): boolean {
    return this.at < this.end
  }

  fail(): 0 {
    this.ok = false
    this.at = this.end
    return 0
  }

  byte(): number {
    return this.at < this.end ? this.bytes[this.at++]! : this.fail()
  }

  /** Reads a varint. Fails if it exceeds 2^53 - 1 or is longer than 8 bytes. */
  uint(): number {
    DECODED.varints++
    const at = this.at
    if (at < this.end) {
      const first = this.bytes[at]!
      if (first < 0x80) {
        this.at = at + 1
        return first
      }
    }
    return this.uintLong()
  }

  private uintLong(): number {
    const bytes = this.bytes
    const at = this.at
    const count = Math.min(this.end - at, VARINT_BYTES_MAX)
    let value = 0
    let scale = 1
    for (let i = 0; i < count; i++) {
      const byte = bytes[at + i]!
      if (byte < 0x80) {
        if (i === VARINT_BYTES_MAX - 1 && byte > VARINT_LAST_MAX) return this.fail()
        this.at = at + i + 1
        return value + byte * scale
      }
      value += (byte & 0x7f) * scale
      scale *= 128
    }
    return this.fail()
  }

  uint32(): number {
    const value = this.uint()
    return value <= UINT32_MAX ? value : this.fail()
  }

  /** Reads a field's tag, which protobuf limits to five bytes. */
  tag(): number {
    const start = this.at
    const tag = this.uint32()
    return this.at <= start + TAG_BYTES_MAX ? tag : this.fail()
  }

  fixed32(): number {
    const at = this.at
    if (this.end - at < 4) return this.fail()
    this.at = at + 4
    const b = this.bytes
    return (b[at]! | (b[at + 1]! << 8) | (b[at + 2]! << 16) | (b[at + 3]! << 24)) >>> 0
  }

  /** Reads the length of a block. Fails unless the whole block is inside the range. */
  blockLength(bytesMax: number): number {
    const length = this.uint()
    return length <= this.end - this.at && length <= bytesMax ? length : this.fail()
  }

  /** Returns the next `length` bytes, possibly without copying. The caller must check bounds. */
  view(length: number): Uint8Array {
    // V8 stores a small array on its heap, and would have to move the array to a separate
    // allocation before it could create a view. Copying is cheaper than that move.
    if (this.bytes.length <= HEAP_BYTES_MAX) return this.copy(length)
    const at = this.at
    this.at = at + length
    return this.bytes.subarray(at, at + length)
  }

  /** Returns a copy of the next `length` bytes. The caller must check bounds. */
  copy(length: number): Uint8Array {
    const at = this.at
    this.at = at + length
    return this.bytes.slice(at, at + length)
  }

  /** Reads a length-prefixed string. Fails if it is not valid UTF-8. */
  text(bytesMax: number): string {
    const length = this.blockLength(bytesMax)
    const text = decodeUtf8(this.bytes, this.at, this.at + length)
    if (text === undefined) {
      this.fail()
      return ""
    }
    this.at += length
    return text
  }

  /** Skips the value of an unknown field. */
  skip(wireType: number): void {
    if (wireType === 0) this.skipVarint()
    else if (wireType === 1) this.advance(8)
    else if (wireType === 2) this.advance(this.uint())
    else if (wireType === 5) this.advance(4)
    else this.fail()
  }

  advance(count: number): void {
    if (count <= this.end - this.at) this.at += count
    else this.fail()
  }

  private skipVarint(): void {
    const last = Math.min(this.end, this.at + VARINT_BYTES_SKIPPED_MAX)
    for (let at = this.at; at < last; at++) {
      if (this.bytes[at]! < 0x80) {
        this.at = at + 1
        return
      }
    }
    this.fail()
  }
}
