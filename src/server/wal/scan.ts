/**
 * Reads and verifies a WAL at startup, without modifying it.
 *
 * The reader must distinguish a torn write from corruption. A torn write was never acknowledged and
 * can be discarded, whereas discarding durable data could make the node equivocate. Only one write
 * is in flight at a time, so only the end of the last segment can be torn. Invalid data anywhere
 * else is corruption, and the store is rejected instead of being repaired.
 *
 * {@link findStore} reads the segment headers, and {@link readStore} then passes on the records as
 * it verifies them. The caller must not act on any record until the whole WAL has been verified.
 * format.ts defines the layout of segments, blocks and checkpoints.
 */
import { getErrorHint, getErrorMessage, isDataLoss } from "../../base/errorMessage.ts"
import type { Disk } from "../../base/ports.ts"
import {
  BLOCK_HEADER_BYTES,
  computeBlockSeed,
  decodeBlockHeader,
  decodeSegmentHeader,
  FILLER,
  findBlockHeader,
  forEachRecord,
  formatSegmentName,
  isBlockIntact,
  isCheckpointBlock,
  isTornSegmentHeader,
  parseSegmentName,
  SEGMENT_HEADER_BYTES,
  type SegmentHeader,
  WAL_VERSION
} from "./format.ts"

/** Explains to an operator why a store could not be opened. Each string is a single line. */
export interface StorageProblem {
  readonly location: string
  readonly reason: string
  readonly hint: string
  /** True if data that was durable is corrupt or missing, so the node may have forgotten votes. */
  readonly dataLoss?: boolean
  /** The start of the corrupt or unreadable part of a log. */
  readonly corruptAt?: WalPosition
}

/** A byte offset in a segment. */
export interface WalPosition {
  readonly segment: number
  readonly offset: number
}

/** Aborts a scan. The exported functions catch it and return its `problem`. */
class ScanError extends Error {
  readonly problem: StorageProblem

  constructor(problem: StorageProblem) {
    super(problem.reason)
    this.problem = problem
  }
}
const unwrapScanError = (thrown: unknown): StorageProblem => {
  if (thrown instanceof ScanError) return thrown.problem
  throw thrown
}

interface Segment {
  readonly name: string
  readonly number: number
  /** The header, or `undefined` if it is unreadable, which is allowed only in the last segment. */
  readonly header: SegmentHeader | undefined
}

/** A store whose segment headers have been read, but whose blocks have not been verified. */
export interface WalStore {
  readonly storeId: Uint8Array
  /** The consecutively numbered segments that make up the log. */
  readonly segments: ReadonlyArray<Segment>
  /** The names of obsolete segments whose deletion was interrupted by a crash. */
  readonly leftovers: ReadonlyArray<string>
}

/** The layout of a verified store. */
export interface ScanResult {
  /**
   * The offset at which each segment's last intact block ends, by segment number. The offset is 0
   * if the segment's header or checkpoint is torn, in which case the segment must be rewritten.
   */
  readonly ends: ReadonlyMap<number, number>
  /** The size of the last file, including a torn write and preallocated space. */
  readonly lastSize: number
  /** The same size without preallocated space. */
  readonly lastWritten: number
  /** The sequence number of the last intact block. */
  readonly blocks: number
  /** The size of the checkpoint that starts the log, or 0 if the log starts at segment 1. */
  readonly checkpointBytes: number
  /** The size of the rest of the log, excluding checkpoints that a crash left incomplete. */
  readonly newBytes: number
}

const RESTORE_HINT =
  "do not delete any files; restore the data directory to its exact latest " +
  "state (an older backup lacks messages that this node has sent) or replace " +
  "this node with a member that has a new ID"
const REPLACE_HINT = "if the data is lost, replace this node with a new member"

/** Describes a data directory that is missing or has no segments, when `init` is not set. */
export const describeMissingStore = (location: string): StorageProblem => ({
  location,
  reason: "data directory is empty or missing",
  hint: `check the path and the mount; "quorate keygen" creates a new member's; ${REPLACE_HINT}`,
  dataLoss: true
})

/** Describes a store whose first segment header is torn, when `init` is not set. */
export const describeUnfinishedStore = (location: string): StorageProblem => ({
  location,
  reason: "data directory holds only the torn start of a log",
  hint: REPLACE_HINT,
  dataLoss: true
})

/** Describes a directory that cannot be initialized because it contains an unrelated file. */
export const describeForeignFile = (location: string, name: string): StorageProblem => ({
  location,
  reason: `cannot initialize the data directory: it contains an unrelated file, ${name}`,
  hint: "use an empty or new directory for each node"
})

const describeWrongOwner = (location: string, found: string, expected: string): StorageProblem => ({
  location,
  reason: `data directory belongs to ${found}, not to ${expected}`,
  hint: `use the data directory of ${expected}`
})

const describeWrongVersion = (location: string, version: number): StorageProblem => ({
  location,
  reason: `unsupported log format version ${version} (expected ${WAL_VERSION})`,
  hint: "start the node with the Quorate version that wrote this log"
})

export const describeBadRecord = (recordNumber: number): StorageProblem => ({
  location: `log record ${recordNumber}`,
  reason: "unknown record format (the checksum is valid)",
  hint: "start the node with the Quorate version that wrote this log"
})

export const describeLostState = (location: string): StorageProblem => ({
  location,
  reason: "the epoch's initial state, or the log's first record, is missing or corrupt",
  hint: "replace this node; if the group has no quorum, recover another member or a backup",
  dataLoss: true
})

const makeCorruptionError = (disk: Disk, name: string, offset: number, reason: string): ScanError =>
  new ScanError({
    location: `${disk.path}/${name} at byte ${offset}`,
    reason: `write-ahead log is corrupt: ${reason}`,
    hint: RESTORE_HINT,
    dataLoss: true,
    corruptAt: { segment: parseSegmentName(name)!, offset }
  })

/** @throws ScanError if the disk cannot read the file */
const guardRead = <A>(disk: Disk, name: string, offset: number, read: () => A): A => {
  try {
    return read()
  } catch (thrown) {
    const problem = describeReadError(`${disk.path}/${name}`, thrown)
    const corruptAt = { segment: parseSegmentName(name)!, offset }
    throw new ScanError(problem.dataLoss === true ? { ...problem, corruptAt } : problem)
  }
}

export const describeDiskError = (location: string, thrown: unknown): StorageProblem => ({
  location,
  reason: getErrorMessage(thrown),
  hint: getErrorHint(thrown, "check the disk")
})

/** Describes a failed read. Unlike a failed write, it can mean that durable data is lost. */
export const describeReadError = (location: string, thrown: unknown): StorageProblem => ({
  ...describeDiskError(location, thrown),
  dataLoss: isDataLoss(thrown)
})

/** The private key of a member of a group with a group file. */
export const KEY_FILE = "key.pem"
/** The files that a directory may hold before it has a log. A new file system has `lost+found`. */
export const OTHER_FILES: ReadonlyArray<string> = [KEY_FILE, "key.share", "lost+found"]

/** Matches this store's files, an interrupted `create`, other epochs, and quarantined data. */
const STORE_FILE_PATTERN =
  /^(wal-\d{10}(\.tmp)?|epochs(\.tmp)?|(epoch|state|discarded)-\d+|quarantined-epochs)$/
const isStoreFile = (name: string): boolean => STORE_FILE_PATTERN.test(name)
const isForeign = (name: string): boolean => !isStoreFile(name) && !OTHER_FILES.includes(name)

/** Returns the name of an unrelated file in the data directory, if there is one. */
export const findForeignFile = (disk: Disk): string | StorageProblem | undefined => {
  try {
    return disk.list().find(isForeign)
  } catch (thrown) {
    return describeDiskError(disk.path, thrown)
  }
}

/**
 * Rejects a directory, whose files are `names`, if it has no store and none may be created in it.
 */
export const checkDataDir = (
  location: string,
  names: ReadonlyArray<string>,
  init: boolean
): StorageProblem | undefined => {
  if (names.some(isStoreFile)) return undefined
  if (!init) return describeMissingStore(location)
  const foreign = names.find(isForeign)
  return foreign === undefined ? undefined : describeForeignFile(location, foreign)
}

/**
 * Finds the store in a data directory, and rejects it if it belongs to a different owner.
 *
 * @returns `"missing"` if there is no segment, and `"unfinished"` if the only one has a torn
 * header and thus no records
 */
export const findStore = (
  disk: Disk,
  owner: string
): WalStore | StorageProblem | "missing" | "unfinished" => {
  let names: ReadonlyArray<string>
  try {
    names = disk.list()
  } catch (thrown) {
    return describeDiskError(disk.path, thrown)
  }
  const numbers = names.map(parseSegmentName).filter((number) => number !== undefined)
  numbers.sort((a, b) => a - b)
  if (numbers.length === 0) return "missing"
  try {
    return readSegmentHeaders(disk, owner, numbers)
  } catch (thrown) {
    return unwrapScanError(thrown)
  }
}

const readSegmentHeaders = (
  disk: Disk,
  owner: string,
  numbers: ReadonlyArray<number>
): WalStore | "unfinished" => {
  const start = findStartSegment(disk, numbers)
  const live = numbers.filter((number) => number >= start)
  const segments: Array<Segment> = []
  let storeId: Uint8Array | undefined
  for (const [at, number] of live.entries()) {
    const name = formatSegmentName(start + at)
    if (number !== start + at) throw makeCorruptionError(disk, name, 0, "missing segment")
    const last = number === live.at(-1)
    const [header, bytes] = readSegmentHeader(disk, name)
    segments.push({ name, number, header })
    if (header === undefined) {
      // Segment 1's header is synced before any block is written, so a torn header means that the
      // store has no records. A later header is written together with its first block, so it may be
      // torn only in the last segment.
      if (number === 1 && last && isTornSegmentHeader(bytes)) return "unfinished"
      if (!last || storeId === undefined) throw makeHeaderError(disk, name)
      continue
    }
    if (header.owner !== owner)
      throw new ScanError(describeWrongOwner(disk.path, header.owner, owner))
    const mismatch = checkSegmentHeader(header, number, last ? number : start, storeId)
    if (mismatch !== undefined) throw makeCorruptionError(disk, name, 0, mismatch)
    storeId = header.storeId
  }
  const leftovers = numbers.filter((number) => number < start).map(formatSegmentName)
  return { storeId: storeId!, segments, leftovers }
}

/**
 * Returns the number of the segment at which the log starts, according to the newest segment whose
 * first block is intact. A header alone cannot be trusted, because the block after it may be the
 * torn final part of the checkpoint that the header names.
 */
const findStartSegment = (disk: Disk, numbers: ReadonlyArray<number>): number => {
  const file = new ReadWindow(disk)
  for (const number of numbers.toReversed()) {
    const name = formatSegmentName(number)
    const [header] = readSegmentHeader(disk, name)
    if (header === undefined) continue
    if (number === 1) return header.start
    const seed = computeBlockSeed(header.storeId)
    const first = decodeBlockHeader(file.at(name, SEGMENT_HEADER_BYTES), 0, seed)
    if (first === undefined) continue
    const block = file.at(name, SEGMENT_HEADER_BYTES, first.end)
    if (isBlockIntact(block, 0, first, seed)) return header.start
  }
  return numbers[0]!
}

/**
 * Also returns the raw bytes, plus one extra byte that shows whether anything follows the header.
 */
const readSegmentHeader = (
  disk: Disk,
  name: string
): readonly [header: SegmentHeader | undefined, bytes: Uint8Array] => {
  const into = new Uint8Array(SEGMENT_HEADER_BYTES + 1)
  const bytes = into.subarray(
    0,
    guardRead(disk, name, 0, () => disk.readInto(name, 0, into))
  )
  const header = decodeSegmentHeader(bytes)
  if (typeof header === "number")
    throw new ScanError(describeWrongVersion(`${disk.path}/${name}`, header))
  return [header, bytes]
}

const makeHeaderError = (disk: Disk, name: string): ScanError =>
  makeCorruptionError(disk, name, 0, "invalid segment header")

/** @param startMax the highest segment number that the header may name as the log's start */
const checkSegmentHeader = (
  header: SegmentHeader,
  number: number,
  startMax: number,
  storeId: Uint8Array | undefined
): string | undefined => {
  if (header.number !== number)
    return `file name does not match segment number ${header.number} in the header`
  if (storeId !== undefined && header.storeId.some((byte, at) => byte !== storeId[at])) {
    return "segment belongs to a different data directory"
  }
  if (header.start > startMax) {
    return (
      "header says that the log starts at segment " +
      `${header.start} (expected at most ${startMax})`
    )
  }
  return undefined
}

/** The number of bytes to read at once, unless a block is larger. */
const WINDOW_BYTES = 1_048_576
/** The window starts small, because zeroing it would dominate tests that open many short logs. */
const INITIAL_WINDOW_BYTES = 4_096

/** Reads files through one reusable buffer, so that memory use does not grow with the log. */
class ReadWindow {
  private readonly disk: Disk
  private memory = new Uint8Array(INITIAL_WINDOW_BYTES)
  private name = ""
  private from = 0
  private length = 0

  constructor(disk: Disk) {
    this.disk = disk
  }

  /**
   * Returns at least `least` bytes from offset `at`, unless the file ends first. The next call may
   * overwrite them.
   */
  at(name: string, at: number, least = BLOCK_HEADER_BYTES + 1): Uint8Array {
    const isBuffered =
      name === this.name && at >= this.from && at + least <= this.from + this.length
    if (!isBuffered) {
      const wanted = Math.max(least, this.length < INITIAL_WINDOW_BYTES ? 0 : WINDOW_BYTES)
      if (wanted > this.memory.length) this.memory = new Uint8Array(wanted)
      this.length = guardRead(this.disk, name, at, () => this.disk.readInto(name, at, this.memory))
      this.name = name
      this.from = at
    }
    return this.memory.subarray(at - this.from, this.length)
  }
}

/**
 * Verifies every byte of a store, and passes its records to `each`: first the checkpoint's records,
 * and then the others in order. Yields its progress as a fraction from 0 to 1.
 *
 * @param each must not retain the bytes, because their buffer is reused
 */
export function* readStore(
  disk: Disk,
  store: WalStore,
  each: (record: Uint8Array) => void
): Generator<number, ScanResult | StorageProblem> {
  try {
    return yield* new StoreReader(disk, store, each).read()
  } catch (thrown) {
    return unwrapScanError(thrown)
  }
}

/** A summary of a segment's intact blocks. */
interface SegmentScan {
  readonly count: number
  /** The size of the first block. */
  readonly firstBytes: number
  /** The total size of the blocks that hold parts of a large checkpoint. */
  readonly partBytes: number
  /** The offset at which the last block ends. */
  readonly end: number
  /** The size of the file. */
  readonly size: number
  /** The size of the file without preallocated space. */
  readonly written: number
}

class StoreReader {
  private readonly disk: Disk
  private readonly segments: ReadonlyArray<Segment>
  private readonly each: (record: Uint8Array) => void
  private readonly seed: number
  private readonly file: ReadWindow
  /** The sequence number of the last checkpoint block that the first pass has read. */
  private lastPart = 0
  private progress = 0

  constructor(disk: Disk, { storeId, segments }: WalStore, each: (record: Uint8Array) => void) {
    this.disk = disk
    this.segments = segments
    this.each = each
    this.seed = computeBlockSeed(storeId)
    this.file = new ReadWindow(disk)
  }

  *read(): Generator<number, ScanResult> {
    const { disk, segments, seed } = this
    const { number: start, header: first } = segments[0]!
    const parts = yield* this.readParts()
    let blocks = first!.sequence - 1
    let checkpointBytes = parts.reduce((sum, { partBytes }) => sum + partBytes, 0)
    let [newBytes, lastSize, lastWritten] = [0, 0, 0]
    const ends = new Map<number, number>()
    for (const [i, { name, number, header }] of segments.entries()) {
      if (header === undefined) {
        const bytes = guardRead(disk, name, 0, () => disk.read(name))
        if (findLaterBlock(bytes, 0, seed, blocks) >= 0) throw makeHeaderError(disk, name)
        ends.set(number, 0)
        lastSize = lastWritten = bytes.length
        break
      }
      const { sequence } = header
      if (sequence !== blocks + 1) {
        const before = `the previous segment ends at block ${blocks}`
        throw makeCorruptionError(
          disk,
          name,
          0,
          `segment starts at block ${sequence}, but ${before}`
        )
      }
      const part = parts[i]!
      // A segment that holds only checkpoint parts was fully read by the first pass.
      const isRead = i < parts.length - 1 && part.partBytes === part.end - SEGMENT_HEADER_BYTES
      const read = isRead ? part : yield* this.readBlocks(i, false)
      blocks += read.count
      // A header that names a later start belongs to a checkpoint whose final block is torn. That
      // segment is discarded, and the segments before it remain valid.
      const end = header.start > start ? 0 : read.end
      ends.set(number, end)
      newBytes += end - read.partBytes
      lastSize = read.size
      lastWritten = read.written
      if (i > 0 || start === 1) continue
      if (read.count === 0)
        throw makeCorruptionError(disk, name, SEGMENT_HEADER_BYTES, "unreadable checkpoint")
      if (parts.length > 0) continue
      checkpointBytes = read.firstBytes
      newBytes -= read.firstBytes
    }
    return { ends, lastSize, lastWritten, blocks, checkpointBytes, newBytes }
  }

  /**
   * The first pass, which reads a large checkpoint whose parts are interleaved with other blocks.
   */
  private *readParts(): Generator<number, ReadonlyArray<SegmentScan>> {
    const { segments } = this
    const start = segments[0]!.number
    const last = start === 1 ? 0 : segments.findIndex(({ header }) => header?.start === start)
    const parts: Array<SegmentScan> = []
    for (let i = 0; last > 0 && i <= last; i++)
      parts.push(yield* this.readBlocks(i, true, i < last ? undefined : 1))
    return parts
  }

  /**
   * Verifies a segment's blocks, and passes on either the checkpoint's records (`ofParts`) or all
   * others. The first pass verifies every block, because a corrupt flag could otherwise hide a part
   * of the checkpoint. The second pass skips the parts.
   */
  private *readBlocks(
    i: number,
    ofParts: boolean,
    blocksMax = Infinity
  ): Generator<number, SegmentScan> {
    const { disk, file, seed, segments } = this
    const { name, header: segment } = segments[i]!
    const last = i === segments.length - 1
    let [count, firstBytes, partBytes, at] = [0, 0, 0, SEGMENT_HEADER_BYTES]
    while (count < blocksMax) {
      const beginning = file.at(name, at)
      if (beginning.length === 0) break
      const sequence = segment!.sequence + count
      const header = decodeBlockHeader(beginning, 0, seed)
      if (header !== undefined && header.sequence !== sequence) {
        const reason = `unexpected block ${header.sequence} (expected ${sequence})`
        throw makeCorruptionError(disk, name, at, reason)
      }
      const isPart = isCheckpointBlock(beginning, 0)
      const isAlreadyVerified = !ofParts && isPart && sequence <= this.lastPart
      const block =
        header === undefined || isAlreadyVerified ? beginning : file.at(name, at, header.end)
      if (header !== undefined && (isAlreadyVerified || isBlockIntact(block, 0, header, seed))) {
        count += 1
        if (count === 1) firstBytes = header.end
        if (isPart) partBytes += header.end
        if (isPart === ofParts) forEachRecord(block, 0, header.end, this.each)
        if (ofParts && isPart) this.lastPart = sequence
        at += header.end
        this.progress = Math.max(this.progress, i / segments.length)
        yield this.progress
        continue
      }
      if (!last) throw makeCorruptionError(disk, name, at, `block ${sequence} is unreadable`)
      // A write starts only after the previous write is durable. If more data follows this block,
      // the block was once durable, and has been corrupted rather than torn.
      const bytes = guardRead(disk, name, at, () => disk.read(name))
      const written = Math.max(at, bytes.findLastIndex((byte) => byte !== FILLER) + 1)
      const next = at + (header?.end ?? 0)
      const laterAt =
        header === undefined
          ? findLaterBlock(bytes, at, seed, sequence - 1)
          : next < written
            ? next
            : -1
      if (laterAt < 0) return { count, firstBytes, partBytes, end: at, size: bytes.length, written }
      const reason = `block ${sequence} is unreadable, but later data follows at byte ${laterAt}`
      throw makeCorruptionError(disk, name, at, reason)
    }
    return { count, firstBytes, partBytes, end: at, size: at, written: at }
  }
}

/**
 * Searches past the unreadable bytes at `from` for a block that proves that they were once durable.
 *
 * @param blocks the sequence number of the last block before the unreadable bytes
 * @returns the offset of that block, or -1
 */
const findLaterBlock = (bytes: Uint8Array, from: number, seed: number, blocks: number): number => {
  for (let at = from; ; at += BLOCK_HEADER_BYTES) {
    at = findBlockHeader(bytes, at, seed)
    if (at < 0) return -1
    const header = decodeBlockHeader(bytes, at, seed)!
    if (header.sequence > blocks + 1 || isBlockIntact(bytes, at, header, seed)) return at
  }
}
