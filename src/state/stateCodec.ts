/**
 * The canonical encoding of plain data, which spares protocols and applications from writing their
 * own snapshot code.
 *
 * *Plain data* consists of `undefined`, `null`, booleans, numbers, bigints, strings, `Uint8Array`,
 * `Date`, arrays, `Map`, `Set`, `Table`, plain objects and protobuf-es messages. Each value is
 * encoded as a tag byte and a payload. An object that is referenced twice is encoded twice.
 *
 * Encoding or decoding a large state at once would stall the node, so both operations have
 * incremental variants. These work on *pieces*: byte arrays whose concatenation is the encoding.
 *
 * A `Table` stores its entries in *pages*, the leaves of its tree, and each page caches its own
 * encoding. A large table also *packs* its entries, which means that it keeps them only in encoded
 * form. This file implements that storage for Table.ts.
 *
 * Invariants:
 * - Equal data with the same insertion order has the same encoding on every machine, so replicas
 *   can compare their states by digest.
 * - Decoding is safe on untrusted bytes: it limits the nesting depth, and never allocates memory
 *   based on a declared length alone.
 */

import { Reader, SHARED_BYTES_MAX, Writer } from "../base/binary.ts"
import { concatBytes, NO_BYTES, sumLengths } from "../base/bytes.ts"
import { makeDate } from "../base/dates.ts"
import { prepareForKey } from "../base/integerKeys.ts"
import { isDate, isPlainObject } from "../base/realm.ts"
import { runToEnd } from "../base/runToEnd.ts"
import { PACKED_SIZE_MIN, type PackedEntries, type Page, Table } from "./Table.ts"

const TAG = {
  undefined: 0,
  null: 1,
  false: 2,
  true: 3,
  /** A non-negative safe integer, as a varint. */
  uint: 4,
  /** A negative safe integer, as the varint of -1 - value. */
  negative: 5,
  /** Any other number, as a big-endian IEEE 754 double. */
  float: 6,
  bigint: 7,
  negativeBigint: 8,
  string: 9,
  /** A string with a lone surrogate, which UTF-8 cannot represent, as UTF-16 code units. */
  units: 10,
  bytes: 11,
  array: 12,
  map: 13,
  set: 14,
  object: 15,
  table: 16,
  /** Milliseconds since the Unix epoch, as a double. NaN represents an invalid date. */
  date: 17,
  /** A proto2 or editions message: an object whose first property is its prototype of defaults. */
  message: 18
} as const

/** The tags of the collections whose elements are key-value pairs. */
const PAIRS: ReadonlySet<number> = new Set([TAG.map, TAG.object, TAG.table, TAG.message])

/**
 * The maximum nesting depth. Enforcing it also rejects cyclic data. It leaves room for any request:
 * messages nest up to 100 deep, and a list, map or `oneof` adds a level to each.
 */
const DEPTH_MAX = 256
/** Enough bytes for a tag followed by a length or a number. */
const FIXED_BYTES_MAX = 16

/** Thrown for a value that is not plain data, and for bytes that are not a valid encoding. */
export class NotSerializableError extends Error {
  override readonly name = "NotSerializableError"
}

/** @throws NotSerializableError with the offending path, such as `$.slots[3].run is a function` */
export const encodeState = (value: unknown): Uint8Array => {
  const writer = idleWriter ?? new Writer(1024)
  idleWriter = undefined
  writeValue(writer, value, [], undefined)
  const bytes = writer.take()
  idleWriter = writer
  return bytes
}
/**
 * Allocating a writer costs more than encoding a small value. The shared writer is `undefined`
 * until it is empty again, because a getter may encode another value, and because an encoding may
 * fail or be terminated by a watchdog.
 */
let idleWriter: Writer | undefined

/**
 * Returns the number of bytes that a key and its value occupy in a snapshot.
 *
 * @param table the field of a state machine's state that holds the entry, or `undefined` if the key
 * is itself a field of that state
 * @throws NotSerializableError
 */
export const measureEntry = (table: string | undefined, key: string, value: unknown): number => {
  // A snapshot nests the state one level deep.
  const path = table === undefined ? ["", `.${key}`] : ["", `.${table}`, `.get(${key})`]
  measuringWriter.clear()
  writeString(measuringWriter, key)
  writeValue(measuringWriter, value, path, undefined)
  return measuringWriter.length
}
const measuringWriter = new Writer(1024)

/** A fast test that accepts only plain data, but not all of it. Use the encoder for the rest. */
export const isSimpleData = (value: unknown, depthLeft = 8): boolean => {
  if (typeof value !== "object") return typeof value !== "function" && typeof value !== "symbol"
  if (value === null || value instanceof Uint8Array) return true
  if (depthLeft === 0) return false
  if (Array.isArray(value)) {
    for (const item of value)
      if (item === undefined || !isSimpleData(item, depthLeft - 1)) return false
    return true
  }
  if (!isPlainObject(value)) return false
  for (const key in value) if (!isSimpleData(value[key], depthLeft - 1)) return false
  return true
}

/** Either encoded bytes, or a table page whose encoding is deferred until it is needed. */
export type CapturedPart = Uint8Array | CapturedPage
interface CapturedPage {
  readonly page: Page<unknown>
  readonly path: Path
}

/**
 * Takes a point-in-time snapshot of plain data. It is fast even for large tables, because it only
 * references their pages. Tables are copy-on-write, so later writes leave those pages unchanged.
 *
 * @param options `sortKeys` ignores the insertion order of object keys, except inside tables
 * @throws NotSerializableError, but not for values in tables
 */
export const captureState = (
  value: unknown,
  { sortKeys = false } = {}
): ReadonlyArray<CapturedPart> => {
  const writer = new Writer(1024)
  const parts: Array<CapturedPart> = []
  writeValue(writer, value, [], { list: parts, sortKeys })
  parts.push(writer.take())
  return parts
}

/**
 * Encodes the result of {@link captureState} piece by piece. An unchanged page or an
 * {@link EncodedValue} yields the same array objects each time, so a caller can recognize unchanged
 * pieces by identity and reuse their digests.
 *
 * @throws NotSerializableError
 */
export function* encodeCaptured(parts: ReadonlyArray<CapturedPart>): Generator<Uint8Array, void> {
  for (const part of parts) {
    if (part instanceof Uint8Array) yield part
    else yield* encodePage(part.page, part.path)
  }
}

/** The maximum number of pages that one {@link packPages} call compacts, in a few milliseconds. */
const REPACK_PAGES_MAX = 16

/**
 * Packs the entries that were recently written to large tables. Call it after each change, so that
 * the garbage collector has few decoded entries to trace.
 */
export const packPages = (tables: ReadonlyArray<Table<unknown>>): void => {
  let left = REPACK_PAGES_MAX
  for (const table of tables) {
    for (const page of table.takeDirtyPages()) {
      if (page.hasDecoded(containsTable)) continue
      const { packed, packedBytes } = page
      // A page that misses its compaction is considered again after the next write to that page.
      if (!packed || (3 * packed.size > 4 * packedBytes && left-- > 0) || !page.pack(packed))
        repackPage(page)
    }
  }
}

/** Such a value is never packed, because each read would then decode the whole inner table. */
const containsTable = (value: unknown, depth = 0): boolean => {
  if (typeof value !== "object" || value === null || value instanceof Uint8Array) return false
  if (value instanceof Table || depth === DEPTH_MAX) return true
  const parts = value instanceof Map || value instanceof Set ? [...value] : Object.values(value)
  return parts.some((part) => containsTable(part, depth + 1))
}

/**
 * Wraps immutable plain data so that it is encoded only once, however many snapshots contain it.
 * Decoding a snapshot yields the original data rather than the wrapper.
 */
export class EncodedValue {
  readonly bytes: Uint8Array

  constructor(value: unknown) {
    this.bytes = encodeState(value)
  }
}

/** The location of a value, for errors. Array indexes are formatted only if an error occurs. */
type Path = Array<string | number>
/**
 * Receives the parts of a capture, in which pages and {@link EncodedValue} bytes are references.
 * If the sink is `undefined`, their bytes are copied into the writer instead.
 */
type CaptureSink = { readonly list: Array<CapturedPart>; readonly sortKeys: boolean } | undefined

const throwNotSerializable = (path: Path, description: string): never => {
  const steps = path.map((at) => (typeof at === "number" ? `[${at}]` : at))
  throw new NotSerializableError(`$${steps.join("")} is ${description}`)
}

const writeValue = (to: Writer, value: unknown, path: Path, sink: CaptureSink): void => {
  to.reserve(FIXED_BYTES_MAX)
  switch (typeof value) {
    case "undefined":
      return to.byte(TAG.undefined)
    case "boolean":
      return to.byte(value ? TAG.true : TAG.false)
    case "number":
      return writeNumber(to, value)
    case "bigint":
      return writeBigint(to, value)
    case "string":
      return writeString(to, value)
    case "object":
      return value === null ? to.byte(TAG.null) : writeObject(to, value, path, sink)
    default:
      return throwNotSerializable(path, `a ${typeof value}`)
  }
}

const floats = new DataView(new ArrayBuffer(8))
const floatBytes = new Uint8Array(floats.buffer)

const writeNumber = (to: Writer, value: number): void => {
  if (Number.isSafeInteger(value) && !Object.is(value, -0)) {
    to.byte(value < 0 ? TAG.negative : TAG.uint)
    return to.uint(value < 0 ? -1 - value : value)
  }
  writeFloat(to, TAG.float, value)
}

const writeFloat = (to: Writer, tag: number, value: number): void => {
  to.byte(tag)
  // NaN has many bit patterns, so write a fixed one to keep the encoding canonical.
  if (Number.isNaN(value)) floats.setBigUint64(0, 0x7ff8_0000_0000_0000n)
  else floats.setFloat64(0, value)
  to.raw(floatBytes)
}

const writeBigint = (to: Writer, value: bigint): void => {
  const digits = (value < 0n ? -1n - value : value).toString(16)
  const even = digits.length % 2 === 0 ? digits : `0${digits}`
  const length = even.length / 2
  to.reserve(FIXED_BYTES_MAX + length)
  to.byte(value < 0n ? TAG.negativeBigint : TAG.bigint)
  to.uint(length)
  for (let i = 0; i < even.length; i += 2) to.byte(Number.parseInt(even.slice(i, i + 2), 16))
}

const writeString = (to: Writer, value: string): void => {
  to.reserve(FIXED_BYTES_MAX + 3 * value.length)
  if (value.isWellFormed()) {
    to.byte(TAG.string)
    return to.text(value)
  }
  to.byte(TAG.units)
  to.uint(value.length)
  for (let i = 0; i < value.length; i++) {
    const unit = value.charCodeAt(i)
    to.byte(unit >>> 8)
    to.byte(unit & 0xff)
  }
}

const writeObject = (to: Writer, value: object, path: Path, sink: CaptureSink): void => {
  if (path.length >= DEPTH_MAX)
    return throwNotSerializable(path, `nested more than ${DEPTH_MAX} levels deep`)
  if (value instanceof Uint8Array) {
    to.reserve(FIXED_BYTES_MAX + value.length)
    to.byte(TAG.bytes)
    return to.block(value)
  }
  if (Array.isArray(value)) {
    writeCollectionHeader(to, TAG.array, value.length)
    for (let i = 0; i < value.length; i++) {
      if (!(i in value)) throwNotSerializable([...path, i], "a hole in an array")
      writeChild(to, value[i], path, i, sink)
    }
    return
  }
  if (value instanceof Map) {
    writeCollectionHeader(to, TAG.map, value.size)
    let i = 0
    for (const [key, item] of value) {
      writeChild(to, key, path, `.keys()[${i++}]`, sink)
      // Formatting a bigint in decimal takes superlinear time.
      const at = `.get(${typeof key === "object" || typeof key === "bigint" ? "…" : String(key)})`
      writeChild(to, item, path, at, sink)
    }
    return
  }
  if (value instanceof Set) {
    writeCollectionHeader(to, TAG.set, value.size)
    let i = 0
    for (const item of value) writeChild(to, item, path, `.values()[${i++}]`, sink)
    return
  }
  if (value instanceof Table) return writeTable(to, value, path, sink)
  if (value instanceof EncodedValue) return writePart(to, value.bytes, sink)
  writeRecordOrDate(to, value, path, sink)
}

/** Page boundaries are not encoded, because they depend on the history of writes. */
const writeTable = (to: Writer, table: Table<unknown>, path: Path, sink: CaptureSink): void => {
  writeCollectionHeader(to, TAG.table, table.size)
  if (sink === undefined) {
    for (const page of table.listPages())
      for (const piece of encodePage(page, path)) writePart(to, piece, sink)
    return
  }
  // After `copy`, the table treats its current pages as shared and copies each page before writing
  // to it. The captured pages therefore stay unchanged until they are encoded.
  const pathCopy = [...path]
  for (const page of table.copy().listPages()) writePart(to, { page, path: pathCopy }, sink)
}

/** The target size of a piece. A piece ends with the entry that reaches this size. */
const PIECE_BYTES = 65_536
/** A writer that is reused across pages, because allocating it costs more than the encoding. */
let spareWriter: Writer | undefined

const writeEntry = (to: Writer, key: string, value: unknown, path: Path): void => {
  writeString(to, key)
  writeChild(to, value, path, `.get(${key})`, undefined)
}

/** Yields and caches a page's encoding. The page must not change until the generator finishes. */
function* encodePage(page: Page<unknown>, path: Path): Generator<Uint8Array, void> {
  if (page.bytes !== undefined) return yield* page.bytes
  const entries = spareWriter ?? new Writer(2 * PIECE_BYTES, SHARED_BYTES_MAX)
  spareWriter = undefined
  const pieces: Array<Uint8Array> = []
  for (let at = 0; at < page.size; at++) {
    const done = pieces.length
    const large = writeUnlessLarge(entries, page, at, path)
    const isEnd = large !== undefined || entries.length >= PIECE_BYTES || at + 1 === page.size
    if (isEnd && entries.length > 0) pieces.push(entries.take())
    if (large !== undefined) pieces.push(large)
    if (isEnd) yield* pieces.slice(done)
  }
  page.bytes = pieces
  spareWriter = entries
  // A packed page already holds its entries as bytes. Replace those bytes with the new encoding, so
  // that the page does not keep two encodings in memory.
  if (page.packed !== undefined && !page.hasDecoded(containsTable)) repackPage(page)
}

/**
 * An entry of this size is a piece by itself, which survives writes to the rest of its page. A page
 * can hold 128 MB, all of which one write would otherwise make the next snapshot encode and hash.
 */
const LARGE_ENTRY_BYTES = 8_192
/** Caches the encodings of large decoded entries. A packed entry is already stored as bytes. */
const largeEntries = new WeakMap<object, Uint8Array>()

/** Appends a small entry to the writer. For a large entry, returns a separate piece instead. */
const writeUnlessLarge = (to: Writer, page: Page<unknown>, at: number, path: Path) => {
  const entry = page.decodedAt(at)
  if (entry === undefined) {
    const bytes = page.bytesAt(at)!
    if (bytes.length < LARGE_ENTRY_BYTES) return void writePart(to, bytes, undefined)
    // Copy a subarray, which would otherwise keep its whole buffer from being garbage collected.
    return bytes.length === bytes.buffer.byteLength ? bytes : bytes.slice()
  }
  const { key, value } = entry
  const cached = largeEntries.get(entry)
  if (cached !== undefined) return cached
  const start = to.length
  writeEntry(to, key, value, path)
  if (to.length - start < LARGE_ENTRY_BYTES) return undefined
  const piece = to.takeFrom(start)
  largeEntries.set(entry, piece)
  return piece
}

/** Packs all entries of a page, using the page's cached encoding as their storage. */
const repackPage = (page: Page<unknown>): void => {
  const pieces = [...encodePage(page, [])]
  const offsets: Array<number> = []
  let pieceOffset = 0
  for (const piece of pieces) {
    reader.set(piece, 0, piece.length)
    while (reader.hasMore) {
      offsets.push(pieceOffset + reader.at)
      skipEntry(reader)
    }
    pieceOffset += piece.length
  }
  page.setPacked(new PackedEntryBuffer(pieces), offsets)
}

/** The minimum size of an appended piece, which leaves space for several entries. */
const GROWTH_BYTES_MIN = 512

/**
 * Stores a page's packed entries: the pieces of its encoding, followed by the entries that were
 * added later. An offset refers to the concatenation of all pieces. The buffer is append-only, so
 * copies of a page can share it.
 */
class PackedEntryBuffer implements PackedEntries {
  private readonly pieces: Array<Uint8Array>
  /** The total size of all pieces. */
  private length: number
  /** The number of unused bytes at the end of the last piece. */
  private free = 0

  constructor(pieces: ReadonlyArray<Uint8Array>) {
    this.pieces = [...pieces]
    this.length = sumLengths(pieces)
  }

  get size(): number {
    return this.length - this.free
  }
  add({ key, value }: { readonly key: string; readonly value: unknown }, sizeMax: number) {
    entryWriter.clear()
    writeEntry(entryWriter, key, value, [])
    const { length } = entryWriter
    if (this.size + length > sizeMax) return undefined
    if (length > this.free) {
      this.free = Math.max(length, GROWTH_BYTES_MIN, this.length >>> 5)
      this.length += this.free
      this.pieces.push(new Uint8Array(this.free))
    }
    const offset = this.length - this.free
    const last = this.pieces.at(-1)!
    entryWriter.copyTo(last, last.length - this.free)
    this.free -= length
    return offset
  }
  keyAt(offset: number): string {
    this.seek(offset)
    return readString(reader, reader.byte())
  }
  isKeyBelow(offset: number, key: string): boolean {
    this.seek(offset)
    if (reader.byte() !== TAG.string) return this.keyAt(offset) < key
    const length = reader.uint()
    const { bytes, at } = reader
    // Most keys are ASCII. Comparing their bytes directly is ten times as fast as decoding them.
    for (let i = 0; i < length; i++) {
      const [storedByte, keyUnit] = [bytes[at + i]!, key.charCodeAt(i)]
      if (storedByte > 0x7f) return this.keyAt(offset) < key
      if (storedByte !== keyUnit) return storedByte < keyUnit
    }
    return length < key.length
  }
  valueAt(offset: number): unknown {
    // A duplicate key may hide a large table, whose decoding would move the shared reader.
    const from = new Reader()
    this.seek(offset, from)
    skipValue(from)
    return readValue(from, 1)
  }
  bytesAt(offset: number): Uint8Array {
    this.seek(offset)
    const { at, bytes } = reader
    skipEntry(reader)
    return reader.at - at === bytes.length ? bytes : bytes.subarray(at, reader.at)
  }
  private seek(offset: number, from = reader): void {
    let at = offset
    for (const piece of this.pieces) {
      if (at < piece.length) return from.set(piece, at, piece.length)
      at -= piece.length
    }
  }
}
const reader = new Reader()
const entryWriter = new Writer(1024)

const skipEntry = (from: Reader): undefined => {
  skipValue(from)
  skipValue(from)
}

/** Advances the reader past one value without decoding it. Returns true if it contains a table. */
const skipValue = (from: Reader, depth = 0): boolean => {
  const tag = from.byte()
  if (depth > DEPTH_MAX) from.fail()
  else if (tag === TAG.uint || tag === TAG.negative) from.uint()
  else if (tag === TAG.float || tag === TAG.date) from.advance(8)
  else if (tag === TAG.units) from.advance(2 * from.uint())
  else if (tag >= TAG.bigint && tag <= TAG.bytes) from.advance(from.uint())
  else if (tag > TAG.bytes) {
    let hasTable = tag === TAG.table
    for (let left = (PAIRS.has(tag) ? 2 : 1) * from.uint(); left > 0 && from.ok; left--)
      hasTable = skipValue(from, depth + 1) || hasTable
    return hasTable
  }
  return false
}

const writePart = (to: Writer, part: CapturedPart, sink: CaptureSink): void => {
  if (sink !== undefined) {
    if (to.length > 0) sink.list.push(to.take())
    sink.list.push(part)
  } else if (part instanceof Uint8Array) {
    to.reserve(part.length)
    to.raw(part)
  }
}

const writeRecordOrDate = (to: Writer, value: object, path: Path, sink: CaptureSink): void => {
  const isPlain = isPlainObject(value)
  if (!isPlain && !hasDefaults(value)) {
    if (isDate(value)) return writeFloat(to, TAG.date, value.getTime())
    const instance = value as { readonly constructor?: { readonly name?: unknown } }
    return throwNotSerializable(path, `an instance of ${String(instance.constructor?.name)}`)
  }
  const keys = Object.keys(value)
  if (sink?.sortKeys === true) keys.sort()
  if (isPlain) writeCollectionHeader(to, TAG.object, keys.length)
  else {
    writeCollectionHeader(to, TAG.message, 1 + keys.length)
    writeString(to, "")
    writeChild(to, Object.getPrototypeOf(value), path, ".prototype", sink)
  }
  for (const key of keys) {
    writeString(to, key)
    writeChild(to, value[key], path, `.${key}`, sink)
  }
}

const hasDefaults = (value: object): value is Record<string, unknown> => {
  const prototype: unknown = Object.getPrototypeOf(value)
  return (
    "$typeName" in value && isPlainObject(prototype) && !Object.hasOwn(prototype, "constructor")
  )
}

const writeCollectionHeader = (to: Writer, tag: number, count: number): void => {
  to.byte(tag)
  to.uint(count)
}

const writeChild = (
  to: Writer,
  value: unknown,
  path: Path,
  at: string | number,
  sink: CaptureSink
): void => {
  path.push(at)
  writeValue(to, value, path, sink)
  path.pop()
}

/**
 * Decodes the result of {@link encodeState}. It accepts any keys, so that every state that a
 * replica can hold can also be restored.
 *
 * @throws NotSerializableError if the bytes are not a valid encoding
 */
export const decodeState = (bytes: Uint8Array): unknown => {
  const reader = new Reader()
  reader.set(bytes, 0, bytes.length)
  return requireEnd(reader, readValue(reader, 0))
}

/**
 * Decodes the result of {@link encodeCaptured} incrementally. It yields after each page of a large
 * table, with that page's size in bytes. It removes pieces from the array as it reads them, so that
 * they can be garbage collected.
 *
 * @throws NotSerializableError
 */
export function* decodeSteps(pieces: Array<Uint8Array>): Generator<number, unknown> {
  const reader = new PiecesReader(pieces.reverse())
  return requireEnd(reader, yield* readSteps(reader, 0))
}

/**
 * Decodes pieces that a correct node has encoded. The entries of large tables stay in the pieces,
 * and are not validated, which is about ten times as fast as {@link decodeSteps}.
 *
 * @throws NotSerializableError
 */
export const decodeTrusted = (pieces: ReadonlyArray<Uint8Array>): unknown => {
  const reader = new TrustingReader(pieces.toReversed())
  return requireEnd(reader, readValue(reader, 0))
}

/**
 * Splits an encoded state into pieces that {@link decodeSteps} accepts. Each resulting piece ends
 * between two values, and never inside a table entry. At most one input piece and one entry are
 * buffered.
 *
 * @param pieces the encoding, split at arbitrary positions
 */
export function* splitAtValues(pieces: Iterable<Uint8Array>): Generator<Uint8Array, void> {
  /** The stack of collections that enclose the next value, with their remaining element counts. */
  const enclosing = [{ left: 1, isTable: false }]
  let rest: Uint8Array = NO_BYTES
  for (const piece of pieces) {
    const bytes = concatBytes(rest, piece)
    let at = 0
    for (;;) {
      while (enclosing.at(-1)?.left === 0) enclosing.pop()
      const inner = enclosing.at(-1)
      if (inner === undefined) break
      reader.set(bytes, at, bytes.length)
      const next = inner.isTable ? skipEntry(reader) : skipValueOrHeader(reader)
      // The value ends in a later piece.
      if (!reader.ok) break
      inner.left--
      if (next !== undefined) enclosing.push(next)
      at = reader.at
    }
    if (at > 0) yield bytes.slice(0, at)
    rest = bytes.subarray(at)
  }
  if (rest.length > 0 || enclosing.length > 0) throw makeInvalidBytesError()
}

const makeInvalidBytesError = (): NotSerializableError =>
  new NotSerializableError("invalid bytes: expected an encoded state value")

/** Skips a scalar, or skips only the header of a collection and returns its element count. */
const skipValueOrHeader = (
  from: Reader
): { left: number; readonly isTable: boolean } | undefined => {
  const tag = from.bytes[from.at]
  if (tag === undefined || tag < TAG.array || tag > TAG.table) return void skipValue(from)
  from.byte()
  const count = from.uint()
  const isTable = tag === TAG.table
  return { left: !isTable && PAIRS.has(tag) ? 2 * count : count, isTable }
}

const requireEnd = (reader: Reader, value: unknown): unknown => {
  if (!reader.ok || reader.hasMore) throw makeInvalidBytesError()
  return value
}

/**
 * Reads a list of pieces as one input. Pieces end only between values, and every value starts with
 * a tag that is read by `byte`, so no other method has to move to the next piece.
 */
class PiecesReader extends Reader {
  private readonly unread: Array<Uint8Array>

  /** @param unread the pieces in reverse order */
  constructor(unread: Array<Uint8Array>) {
    super()
    this.unread = unread
  }
  override get hasMore(): boolean {
    return this.at < this.end || this.unread.some(({ length }) => length > 0)
  }
  override byte(): number {
    while (this.at === this.end && this.ok) {
      const next = this.unread.pop()
      if (next === undefined) break
      this.set(next, 0, next.length)
    }
    return super.byte()
  }
}

class TrustingReader extends PiecesReader {}

/**
 * The largest array or object that is searched for tables to decode incrementally. A larger array
 * or object is decoded in one step, because bulk data is expected to be in tables.
 */
const STEPWISE_ITEMS_MAX = 64

function* readSteps(from: Reader, depth: number): Generator<number, unknown> {
  const tag = from.byte()
  if (depth > DEPTH_MAX || (tag !== TAG.array && tag !== TAG.object && tag !== TAG.table))
    return readTagged(from, tag, depth)
  const count = from.uint()
  if (tag === TAG.table) return yield* readTable(from, count, depth)
  if (count > STEPWISE_ITEMS_MAX) return readCollection(from, tag, count, depth)
  const object = {}
  const array: Array<unknown> = []
  for (let left = count; left > 0 && from.ok; left--) {
    if (tag === TAG.array) array.push(yield* readSteps(from, depth + 1))
    else
      setProperty(object, count, readString(from, from.byte()), yield* readSteps(from, depth + 1))
  }
  return tag === TAG.array ? array : object
}

/** @param count the number of properties that the object will have */
const setProperty = (
  object: Record<string, unknown>,
  count: number,
  key: string,
  value: unknown
): void => {
  prepareForKey(object, key, count)
  if (key !== "__proto__") object[key] = value
  else {
    // An assignment would change the prototype.
    const property = { configurable: true, enumerable: true, writable: true }
    Object.defineProperty(object, key, { ...property, value })
  }
}

const readValue = (from: Reader, depth: number): unknown => readTagged(from, from.byte(), depth)

/**
 * Decodes the value that follows `tag`. Every loop stops when the reader fails, so a forged element
 * count cannot cause more iterations than the input has bytes.
 */
const readTagged = (from: Reader, tag: number, depth: number): unknown => {
  if (depth > DEPTH_MAX) return from.fail()
  switch (tag) {
    case TAG.undefined:
      return undefined
    case TAG.null:
      return null
    case TAG.false:
      return false
    case TAG.true:
      return true
    case TAG.uint:
      return from.uint()
    case TAG.negative:
      return -1 - from.uint()
    case TAG.float:
      return readFloat(from)
    case TAG.date:
      return makeDate(readFloat(from))
    case TAG.bigint:
      return readBigint(from)
    case TAG.negativeBigint:
      return -1n - readBigint(from)
    case TAG.string:
    case TAG.units:
      return readString(from, tag)
    case TAG.bytes:
      return from.copy(from.blockLength(from.end))
    default:
      return readCollection(from, tag, from.uint(), depth)
  }
}

const readFloat = (from: Reader): number => {
  for (let i = 0; i < 8; i++) floatBytes[i] = from.byte()
  return floats.getFloat64(0)
}

const readBigint = (from: Reader): bigint => {
  let digits = "0"
  for (let left = from.blockLength(from.end); left > 0; left--) {
    digits += from.byte().toString(16).padStart(2, "0")
  }
  return BigInt(`0x${digits}`)
}

const readString = (from: Reader, tag: number): string => {
  if (tag === TAG.string) return from.text(from.end)
  if (tag !== TAG.units) return String(from.fail())
  let text = ""
  for (let left = from.uint(); left > 0 && from.ok; left--) {
    text += String.fromCharCode(from.byte() * 256 + from.byte())
  }
  return text
}

/** The maximum size of a decoded page. Half-full pages leave space for later insertions. */
const DECODED_PAGE_ENTRIES = 64

/** A page is copied out of a larger piece than this, which it would otherwise keep in memory. */
const SHARED_PIECE_BYTES_MAX = 4 * PIECE_BYTES

/** Decodes a table page by page. Fails unless the keys are strictly ascending. */
function* readTable(from: Reader, count: number, depth: number): Generator<number, unknown> {
  const table = new Table<unknown>()
  const isPacked = count >= PACKED_SIZE_MIN
  // Packed bytes are trusted when they are read later, so other input is decoded to validate it.
  const isTrusted = isPacked && from instanceof TrustingReader
  while (table.size < count && from.ok) {
    const tag = from.byte()
    const { bytes, at } = from
    const left = count - table.size
    const keys = isTrusted ? readEntries(from, tag, left, () => skipValue(from)) : undefined
    const isSkipped = keys?.every(({ value: hasTable }) => !hasTable) === true
    if (!isSkipped) from.at = at
    const entries = isSkipped
      ? keys
      : readEntries(from, tag, left, () => readValue(from, depth + 1))
    const page = table.appendPage(entries)
    if (page === undefined) return from.fail()
    if (!isPacked) continue
    // In valid input, a piece never ends inside an entry of a large table.
    if (from.bytes !== bytes) return from.fail()
    const encoded = bytes.subarray(at - 1, from.at)
    page.bytes = [isTrusted && bytes.length <= SHARED_PIECE_BYTES_MAX ? encoded : encoded.slice()]
    if (!page.hasDecoded(containsTable)) repackPage(page)
    yield encoded.length
  }
  return table
}

/** Reads the entries of one page. The tag of the first key has already been read. */
const readEntries = (from: Reader, firstTag: number, countMax: number, next: () => unknown) => {
  const entries: Array<{ readonly key: string; value: unknown }> = []
  const start = from.at - 1
  for (let tag = firstTag; ; tag = from.byte()) {
    entries.push({ key: readString(from, tag), value: next() })
    const isFull = entries.length === DECODED_PAGE_ENTRIES || from.at - start >= PIECE_BYTES
    if (isFull || from.at === from.end || entries.length === countMax) return entries
  }
}

const readCollection = (from: Reader, tag: number, count: number, depth: number): unknown => {
  const next = (): unknown => readValue(from, depth + 1)
  switch (tag) {
    case TAG.array: {
      const array: Array<unknown> = []
      for (let i = 0; i < count && from.ok; i++) array.push(next())
      return array
    }
    case TAG.map: {
      const map = new Map<unknown, unknown>()
      for (let i = 0; i < count && from.ok; i++) map.set(next(), next())
      return map
    }
    case TAG.set: {
      const set = new Set<unknown>()
      for (let i = 0; i < count && from.ok; i++) set.add(next())
      return set
    }
    case TAG.table:
      return runToEnd(readTable(from, count, depth))
    case TAG.object: {
      const object: Record<string, unknown> = {}
      for (let i = 0; i < count && from.ok; i++)
        setProperty(object, count, readString(from, from.byte()), next())
      return object
    }
    case TAG.message: {
      const message = readCollection(from, TAG.object, count, depth) as Record<string, unknown>
      const { "": defaults, ...fields } = message
      return isPlainObject(defaults) ? Object.setPrototypeOf(fields, defaults) : from.fail()
    }
    default:
      return from.fail()
  }
}
