/**
 * The on-disk format of the WAL. The log is a sequence of files called segments. Each segment
 * consists of a header followed by *blocks*, and each block holds one write's records.
 *
 * ```text
 * segment header, 144 bytes            block header, 28 bytes
 *   0  8  magic                          0  8  magic
 *   8  4  format version                 8  8  block sequence
 *  12 16  storeId                       16  4  payload bytes
 *  28  4  segment number                20  4  CRC-32 of the payload
 *  32  4  segment the log begins with   24  4  CRC-32 of the bytes 0 … 23
 *  36  8  sequence of the first block
 *  44 96  owner: ASCII, then zeros
 * 140  4  CRC-32 of the bytes 0 … 139
 * ```
 * Numbers are big-endian. The owner is the node that writes the log, e.g. `node 3 of group "reg"`.
 *
 * The log starts at segment 1 or at a segment that begins with a checkpoint, and earlier segments
 * are obsolete. A small checkpoint is a single block, whose segment names itself as the start. A
 * large checkpoint spans many blocks, which are interleaved with ordinary blocks. Its last block
 * opens a new segment, which commits the checkpoint by naming the segment of its first block as the
 * start. Until then, segments still name the previous start.
 *
 * Block checksums are seeded with the store ID. Stale blocks that a different log left on the same
 * disk are therefore not accepted.
 *
 * A block's payload is a sequence of records, each of which consists of one or more *pieces*. A
 * piece is a flag byte, a three-byte length, a zero byte and the data. Flag `80` means that more
 * pieces follow, and flag `40` marks the blocks of a large checkpoint. A record is split wherever
 * it contains the block magic, so the magic never appears in a payload. A client therefore cannot
 * forge a block header that recovery would find when it scans past a torn write.
 *
 * The last segment may end with preallocated space, which is filled with {@link FILLER}.
 */
import { assert } from "../../base/assert.ts"
import { LARGE_BYTES_MIN, Slab } from "../../base/buffers.ts"
import { ByteAccumulator } from "../../base/byteAccumulator.ts"
import { findBytes } from "../../base/bytes.ts"
import { crc32 } from "../../base/crc32.ts"
import { STORE_ID_BYTES } from "../../wire/channelHello.ts"

/** The format version in every segment header. A log with any other version is rejected. */
export const WAL_VERSION = 1
/**
 * The longest owner string, with a 64-character group name and the largest node ID, is 85 bytes.
 */
const OWNER_BYTES = 96
const OWNER_AT = 44
const HEADER_CRC_AT = OWNER_AT + OWNER_BYTES
export const SEGMENT_HEADER_BYTES = HEADER_CRC_AT + 4
export const BLOCK_HEADER_BYTES = 28
const PIECE_HEADER_BYTES = 5
const PIECE_BYTES_MAX = 0xff_ffff
const PAYLOAD_BYTES_MAX = 0xffff_ffff

/**
 * The value of preallocated bytes. It is not zero, because failing disks and file systems return
 * zeros in place of lost blocks, which must not be mistaken for space that was never written.
 */
export const FILLER = 0x71

const SEGMENT_MAGIC = Uint8Array.of(0xf7, 0x51, 0x55, 0x4f, 0x52, 0x4c, 0x4f, 0x47) // ÷QUORLOG
/**
 * Two occurrences cannot overlap, because the first byte appears only once. An occurrence cannot
 * overlap a piece header either, because the magic contains none of the bytes 00, 40, 80 and c0.
 */
const BLOCK_MAGIC = Uint8Array.of(0xf7, 0x51, 0x55, 0x4f, 0x52, 0x42, 0x4c, 0x4b) // ÷QUORBLK

const putUint32 = (into: Uint8Array, at: number, value: number): void => {
  into[at] = value >>> 24
  into[at + 1] = value >>> 16
  into[at + 2] = value >>> 8
  into[at + 3] = value
}
const getUint32 = (from: Uint8Array, at: number): number =>
  ((from[at]! << 24) | (from[at + 1]! << 16) | (from[at + 2]! << 8) | from[at + 3]!) >>> 0
const putUint64 = (into: Uint8Array, at: number, value: number): void => {
  putUint32(into, at, Math.floor(value / 2 ** 32))
  putUint32(into, at + 4, value % 2 ** 32)
}
const getUint64 = (from: Uint8Array, at: number): number =>
  getUint32(from, at) * 2 ** 32 + getUint32(from, at + 4)

const hasMagicAt = (bytes: Uint8Array, at: number, magic: Uint8Array): boolean => {
  if (at + magic.length > bytes.length) return false
  for (let i = 0; i < magic.length; i++) if (bytes[at + i] !== magic[i]) return false
  return true
}

const findBlockMagic = (bytes: Uint8Array, from: number): number =>
  findBytes(bytes, BLOCK_MAGIC, from)

export const formatSegmentName = (number: number): string =>
  `wal-${String(number).padStart(10, "0")}`
/** Returns a segment's number, or `undefined` if `name` is not a segment's file name. */
export const parseSegmentName = (name: string): number | undefined =>
  /^wal-\d{10}$/.test(name) ? Number(name.slice(4)) : undefined

export interface SegmentHeader {
  readonly storeId: Uint8Array
  /** Printable ASCII. */
  readonly owner: string
  readonly number: number
  /** The number of the segment at which the log starts. */
  readonly start: number
  /** The sequence number of the segment's first block. */
  readonly sequence: number
}

export const encodeSegmentHeader = (header: SegmentHeader): Uint8Array => {
  assert(header.storeId.length === STORE_ID_BYTES, "store ID must be 16 bytes")
  assert(header.number < 2 ** 32, "segment number must fit in 32 bits")
  const bytes = new Uint8Array(SEGMENT_HEADER_BYTES)
  bytes.set(SEGMENT_MAGIC, 0)
  putUint32(bytes, 8, WAL_VERSION)
  bytes.set(header.storeId, 12)
  putUint32(bytes, 28, header.number)
  putUint32(bytes, 32, header.start)
  putUint64(bytes, 36, header.sequence)
  putOwner(bytes, header.owner)
  putUint32(bytes, HEADER_CRC_AT, crc32(bytes, 0, HEADER_CRC_AT))
  return bytes
}

const putOwner = (into: Uint8Array, owner: string): void => {
  assert(
    owner.length <= OWNER_BYTES && /^[ -~]*$/.test(owner),
    "owner must be a short ASCII string"
  )
  for (let at = 0; at < owner.length; at++) into[OWNER_AT + at] = owner.charCodeAt(at)
}
const getOwner = (from: Uint8Array): string => {
  const bytes = from.subarray(OWNER_AT, HEADER_CRC_AT)
  const end = bytes.indexOf(0)
  return String.fromCharCode(...(end < 0 ? bytes : bytes.subarray(0, end)))
}

/** Returns the header, only the version if that is unsupported, or `undefined` if it is invalid. */
export const decodeSegmentHeader = (bytes: Uint8Array): SegmentHeader | number | undefined => {
  if (bytes.length < SEGMENT_HEADER_BYTES || !hasMagicAt(bytes, 0, SEGMENT_MAGIC)) return undefined
  // Every format version keeps this checksum at the same offset. Checking it first ensures that a
  // corrupt version field is not mistaken for a newer format.
  if (getUint32(bytes, HEADER_CRC_AT) !== crc32(bytes, 0, HEADER_CRC_AT)) return undefined
  const version = getUint32(bytes, 8)
  if (version !== WAL_VERSION) return version
  return {
    storeId: new Uint8Array(bytes.subarray(12, 28)),
    owner: getOwner(bytes),
    number: getUint32(bytes, 28),
    start: getUint32(bytes, 32),
    sequence: getUint64(bytes, 36)
  }
}

/** Returns true if these bytes could result from a crash while the header was being written. */
export const isTornSegmentHeader = (bytes: Uint8Array): boolean =>
  bytes.length < SEGMENT_HEADER_BYTES ||
  (bytes.length === SEGMENT_HEADER_BYTES && getUint32(bytes, HEADER_CRC_AT) === 0)

/** Returns the initial value for the checksums of a store's blocks. */
export const computeBlockSeed = (storeId: Uint8Array): number => crc32(storeId, 0, storeId.length)

/** A record that is ready to be written. `splits` holds the offsets of all pieces but the first. */
export interface SplitRecord {
  readonly record: Uint8Array
  readonly splits: ReadonlyArray<number>
  /** The record's size in the block, including its piece headers. */
  readonly bytes: number
}

export const splitRecord = (record: Uint8Array): SplitRecord => {
  const splits: Array<number> = []
  let start = 0
  let magic = findBlockMagic(record, 0)
  for (;;) {
    const split = Math.min(magic < 0 ? record.length : magic + 4, start + PIECE_BYTES_MAX)
    if (split >= record.length) break
    splits.push(split)
    start = split
    if (magic >= 0 && split >= magic + 4) magic = findBlockMagic(record, magic + 8)
  }
  return { record, splits, bytes: record.length + PIECE_HEADER_BYTES * (splits.length + 1) }
}

const MORE_FLAG = 0x80
const CHECKPOINT_FLAG = 0x40

const putPiece = (into: Uint8Array, at: number, piece: Uint8Array, flags: number): number => {
  into.set(piece, putPieceHeader(into, at, piece.length, flags))
  return at + PIECE_HEADER_BYTES + piece.length
}
const putPieceHeader = (into: Uint8Array, at: number, length: number, flags: number): number => {
  putUint32(into, at, length)
  into[at] = flags
  into[at + 4] = 0
  return at + PIECE_HEADER_BYTES
}

/** Copying a small record is cheaper than passing it to the disk as a separate buffer. */
const isChunk = ({ record, splits }: SplitRecord): boolean =>
  splits.length === 0 && record.length >= LARGE_BYTES_MIN

const slab = new Slab()

/**
 * Encodes a block as a list of buffers for a vectored write. Large records are not copied.
 *
 * @param ofCheckpoint whether the records are parts of a large checkpoint
 */
export const encodeBlock = (
  records: ReadonlyArray<SplitRecord>,
  sequence: number,
  seed: number,
  ofCheckpoint = false
): ReadonlyArray<Uint8Array> => {
  const flags = ofCheckpoint ? CHECKPOINT_FLAG : 0
  let [length, copied] = [0, 0]
  for (const split of records) {
    length += split.bytes
    copied += isChunk(split) ? PIECE_HEADER_BYTES : split.bytes
  }
  assert(
    length > 0 && length <= PAYLOAD_BYTES_MAX,
    "block payload must be non-empty and within the size limit"
  )
  const bytes = slab.allocate(BLOCK_HEADER_BYTES + copied)
  const chunks: Array<Uint8Array> = []
  let [from, at] = [0, BLOCK_HEADER_BYTES]
  for (const split of records) {
    const { record, splits } = split
    if (isChunk(split)) {
      at = putPieceHeader(bytes, at, record.length, flags)
      chunks.push(bytes.subarray(from, at), record)
      from = at
      continue
    }
    let start = 0
    for (const end of splits) {
      at = putPiece(bytes, at, record.subarray(start, end), flags | MORE_FLAG)
      start = end
    }
    at = putPiece(bytes, at, start === 0 ? record : record.subarray(start), flags)
  }
  assert(at === bytes.length, "block length must match its records")
  if (at > from) chunks.push(from === 0 ? bytes : bytes.subarray(from))
  let crc = seed
  for (let i = 0; i < chunks.length; i++)
    crc = crc32(chunks[i]!, i === 0 ? BLOCK_HEADER_BYTES : 0, chunks[i]!.length, crc)
  bytes.set(BLOCK_MAGIC, 0)
  putUint64(bytes, 8, sequence)
  putUint32(bytes, 16, length)
  putUint32(bytes, 20, crc)
  putUint32(bytes, 24, crc32(bytes, 0, 24, seed))
  return chunks
}

export interface BlockHeader {
  readonly sequence: number
  /** The offset at which the block ends, which may be beyond the end of a truncated file. */
  readonly end: number
  /** The expected CRC-32 of the payload. */
  readonly checksum: number
}

/** Returns the header of the block at `at`, or `undefined` if its checksum is wrong. */
export const decodeBlockHeader = (
  bytes: Uint8Array,
  at: number,
  seed: number
): BlockHeader | undefined => {
  if (at + BLOCK_HEADER_BYTES > bytes.length || !hasMagicAt(bytes, at, BLOCK_MAGIC))
    return undefined
  if (getUint32(bytes, at + 24) !== crc32(bytes, at, at + 24, seed)) return undefined
  const end = at + BLOCK_HEADER_BYTES + getUint32(bytes, at + 16)
  return { sequence: getUint64(bytes, at + 8), end, checksum: getUint32(bytes, at + 20) }
}

/** Returns true if the payload of the block at `at` has the right checksum. */
export const isBlockIntact = (
  bytes: Uint8Array,
  at: number,
  header: BlockHeader,
  seed: number
): boolean =>
  header.end <= bytes.length &&
  header.checksum === crc32(bytes, at + BLOCK_HEADER_BYTES, header.end, seed)

/** Returns true if the block at `at` holds parts of a large checkpoint. */
export const isCheckpointBlock = (bytes: Uint8Array, at: number): boolean =>
  (bytes[at + BLOCK_HEADER_BYTES]! & CHECKPOINT_FLAG) !== 0

/** Returns the offset of the first valid block header at or after `from`, or -1. */
export const findBlockHeader = (bytes: Uint8Array, from: number, seed: number): number => {
  for (let at = findBlockMagic(bytes, from); at >= 0; at = findBlockMagic(bytes, at + 1)) {
    if (decodeBlockHeader(bytes, at, seed) !== undefined) return at
  }
  return -1
}

/** Passes each record in a block to `each`, which must not retain the bytes. */
export const forEachRecord = (
  bytes: Uint8Array,
  at: number,
  end: number,
  each: (record: Uint8Array) => void
): void => {
  const record = new ByteAccumulator()
  let from = at + BLOCK_HEADER_BYTES
  while (from < end) {
    const start = from + PIECE_HEADER_BYTES
    from = start + (getUint32(bytes, from) & PIECE_BYTES_MAX)
    assert(from <= end, "record piece extends past the end of its block")
    const piece = bytes.subarray(start, from)
    const isLast = (bytes[start - PIECE_HEADER_BYTES]! & MORE_FLAG) === 0
    if (!isLast || record.length > 0) record.add(piece, end - at)
    if (isLast) each(record.length > 0 ? record.take() : piece)
  }
  assert(record.length === 0, "block ends with an incomplete record")
}
