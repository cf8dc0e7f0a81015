/**
 * The write-ahead log (WAL), which makes opaque records durable in the order of their appends.
 *
 * The WAL uses group commit: while one write is in flight, new records accumulate, and the next
 * write takes them as a single checksummed block that is recovered either entirely or not at all.
 *
 * The log is a sequence of files called *segments*, which together form a *store*.
 *
 * Checkpoints compact the log. A checkpoint contains the node's whole state and can take many
 * seconds to encode, so it is written incrementally, with its parts interleaved between ordinary
 * writes.
 *
 * Invariants:
 * - At most one write is in flight, so a crash can tear only the last block.
 * - Old segments are deleted only after the checkpoint that replaces them is entirely durable.
 * - A failed write is never retried, and no record becomes durable after it.
 *
 * format.ts defines the file format, and recordCodec.ts encodes the records. scan.ts
 * verifies the log at startup, scrubber.ts verifies it in the background, and salvage.ts recovers
 * the intact prefix of a corrupt log. The log of a later epoch starts from inheritedState.ts.
 */
import { assert } from "../../base/assert.ts"
import { acquireBytes, LARGE_BYTES_MIN, releaseBytes } from "../../base/buffers.ts"
import { concatAll, sumLengths } from "../../base/bytes.ts"
import { mark } from "../../base/coverageMark.ts"
import { getErrorMessage } from "../../base/errorMessage.ts"
import type { Limits } from "../../base/limits.ts"
import type { Disk, DiskFailure } from "../../base/ports.ts"
import { runToEnd } from "../../base/runToEnd.ts"
import { STORE_ID_BYTES } from "../../wire/channelHello.ts"
import {
  BLOCK_HEADER_BYTES,
  computeBlockSeed,
  encodeBlock,
  encodeSegmentHeader,
  formatSegmentName,
  SEGMENT_HEADER_BYTES,
  type SplitRecord,
  splitRecord
} from "./format.ts"
import { isStateFile, type ReadFile } from "./inheritedState.ts"
import {
  describeDiskError,
  describeForeignFile,
  describeMissingStore,
  describeUnfinishedStore,
  findForeignFile,
  findStore,
  readStore,
  type ScanResult,
  type StorageProblem,
  type WalStore
} from "./scan.ts"

export { checkDataDir, describeMissingStore, type StorageProblem } from "./scan.ts"

export interface WalOptions {
  readonly disk: Disk
  readonly limits: Pick<Limits, "logBytesMax" | "logSegmentBytes">
  /**
   * Whether to create the store if it is missing. Set this only for a member that has never run.
   */
  readonly init: boolean
  /** 16 random bytes, which become the store ID if a store is created. */
  readonly storeId: Uint8Array
  /**
   * The node that writes the log, such as `node 3 of group "reg"`, in at most 96 ASCII characters.
   * A store with a different owner is rejected, so that no node resends another node's messages.
   */
  readonly owner: string
  /** Called when a write starts. The returned function is called when the write finishes. */
  readonly onWriteStart?: (() => () => void) | undefined
}

/** Iterates over lazily encoded parts, looking one part ahead in order to recognize the last. */
class PartIterator {
  private readonly iterator: Iterator<Uint8Array>
  private next: IteratorResult<Uint8Array> | undefined

  constructor(parts: Iterable<Uint8Array>) {
    this.iterator = parts[Symbol.iterator]()
  }
  /** Returns the next part, which must exist. Errors from the encoder propagate to the caller. */
  take(): { readonly part: Uint8Array; readonly isLast: boolean } {
    const { value: part } = this.next ?? this.iterator.next()
    this.next = this.iterator.next()
    return { part, isLast: this.next.done === true }
  }
}

interface StateFile {
  readonly name: string
  readonly chunks: ReadonlyArray<Uint8Array>
}

/** A checkpoint that is in progress. */
interface Checkpoint {
  readonly parts: PartIterator
  /** The number of queued records that must be written before the first part. */
  before: number
  /** The number of the segment that holds the first part, or 0 until that part is written. */
  start: number
  bytes: number
}

export interface WalListener {
  /**
   * Called after each successful write. The listener must call {@link Wal.flush} soon, but not
   * synchronously. Otherwise, the next part of a checkpoint or snapshot is never written.
   */
  readonly onDurable: () => void
  /** Called at most once, when a write or fsync fails. No record becomes durable afterward. */
  readonly onFailure: (failure: DiskFailure) => void
}

/**
 * Caps the checkpoint bytes in one write. A checkpoint write is sized to match the preceding write
 * of ordinary records, so that the checkpoint keeps pace with the log's growth. Parts are never
 * split, so a write can exceed this by up to one part.
 */
const PACE_BYTES_MAX = 2 ** 20
/**
 * A node can neither vote nor apply commands until an installed snapshot is durable, and each write
 * waits for a turn. Such a record is therefore written in few large blocks.
 */
const BLOCKING_WRITES_PER_SEGMENT = 8

export class Wal {
  readonly storeId: Uint8Array
  /** Whether {@link open} created the store. */
  readonly wasCreated: boolean

  private readonly disk: Disk
  private readonly limits: WalOptions["limits"]
  private readonly owner: string
  private readonly onWriteStart: WalOptions["onWriteStart"]
  private readonly seed: number
  /** The store that `open` found, until it has been replayed. */
  private unreplayedStore: WalStore | undefined
  private truncationWarning: string | undefined
  /** The segments that a durable checkpoint has replaced and that await deletion, oldest first. */
  private readonly obsoleteSegments: Array<{ readonly name: string; readonly bytes: number }> = []
  /** The files that hold the epoch's initial state. */
  private stateFiles: ReadonlyArray<string> = []
  private listener: WalListener | undefined
  private failed: DiskFailure | undefined

  /** The newest segment's number, and its size including the write in flight. */
  private segment = 1
  private segmentBytes = 0
  /** The number of the segment at which the log starts. */
  private start = 1
  /** The durable size of each segment, by number, oldest first. */
  private readonly sizes = new Map<number, number>()
  /** The sequence number of the next block. */
  private block = 1
  private waiting: Array<SplitRecord | PartIterator> = []
  /** The size of the newest durable checkpoint. */
  private checkpointBytes = 0
  /** The bytes appended since the last checkpoint started. */
  private newBytes = 0
  private activeCheckpoint: Checkpoint | undefined
  /** The size of the last ordinary write, or 0 if a checkpoint part has been written since. */
  private recordBytes = 0
  /** Forces a checkpoint, however little the log has grown. */
  checkpointWanted = false
  /** The newest segment that is known to be corrupt; 0 if there is none. */
  private corruptSegment = 0
  private deleting = false
  private writing = false
  private lastAppended = 0
  private lastDurable = 0
  /** The highest record number for which a sync has been requested. */
  private syncTarget = 0
  private totalBytes = 0

  private constructor(options: WalOptions, store: WalStore, wasCreated: boolean) {
    this.storeId = store.storeId
    this.wasCreated = wasCreated
    this.disk = options.disk
    this.limits = options.limits
    this.owner = options.owner
    this.onWriteStart = options.onWriteStart
    this.seed = computeBlockSeed(store.storeId)
    this.unreplayedStore = store
  }

  /**
   * Opens or creates the store in the directory of `disk`. Call {@link replay} before the first
   * append, to read and verify the store's contents.
   */
  static open(options: WalOptions): Wal | StorageProblem {
    const { disk, init, owner } = options
    assert(options.storeId.length === STORE_ID_BYTES, "store ID must be 16 bytes")
    const store = findStore(disk, owner)
    if (store !== "missing" && store !== "unfinished")
      return "reason" in store ? store : new Wal(options, store, false)
    if (!init)
      return (store === "missing" ? describeMissingStore : describeUnfinishedStore)(disk.path)
    if (store === "unfinished") mark("log: initialization was interrupted")
    const created = createStore(options)
    if ("reason" in created) return created
    const log = new Wal(options, created, true)
    const end = SEGMENT_HEADER_BYTES
    const ends = new Map([[1, end]])
    log.resumeFromScan(created, {
      ends,
      lastSize: end,
      lastWritten: end,
      blocks: 0,
      checkpointBytes: 0,
      newBytes: end
    })
    return log
  }

  /**
   * Verifies the log, truncates a torn write, and passes every record to `each`: first the
   * checkpoint's records, and then the others in order. Every record is durable before `each`
   * receives it, even if a killed process did not sync it. `each` must not retain the bytes.
   *
   * @returns the problem if the store is rejected, in which case the caller must discard the
   * records. A corrupt store is left unmodified.
   */
  replay(each: (record: Uint8Array) => void): StorageProblem | undefined {
    return runToEnd(this.replaySteps(each))
  }
  /**
   * The incremental form of {@link replay}, which yields its progress as a fraction from 0 to 1.
   */
  *replaySteps(each: (record: Uint8Array) => void): Generator<number, StorageProblem | undefined> {
    const { disk, unreplayedStore: found } = this
    assert(this.lastAppended === 0, "cannot replay the log after an append")
    // A new store has no records.
    if (found === undefined) return undefined
    // Only one write is in flight at a time, so only the last segment can contain unsynced bytes.
    const { name, number } = found.segments.at(-1)!
    try {
      disk.sync(name)
    } catch (thrown) {
      return describeDiskError(`${disk.path}/${name}`, thrown)
    }
    const scan = yield* readStore(disk, found, each)
    if ("reason" in scan) return scan
    const end = scan.ends.get(number)
    assert(end !== undefined, "a successful scan must reach the last segment")
    if (end < scan.lastSize) {
      try {
        disk.truncate(name, end)
      } catch (thrown) {
        return describeDiskError(`${disk.path}/${name}`, thrown)
      }
    }
    if (end < scan.lastWritten) {
      mark(end === 0 ? "log: torn segment header" : "P17: a node recovered from a torn write")
      this.truncationWarning =
        `log tail truncated: ${disk.path}/${name}: discarded ` +
        `${scan.lastWritten - end} incomplete or corrupt bytes at byte ${end}; this ` +
        "is expected after a crash, otherwise check the disk"
    }
    this.stateFiles = disk.list().filter(isStateFile)
    this.resumeFromScan(found, scan)
    return undefined
  }

  /** Passes on the records that {@link replaySteps} will, which also reports any problem. */
  *previewSteps(each: (record: Uint8Array) => void): Generator<number, void> {
    if (this.unreplayedStore !== undefined) yield* readStore(this.disk, this.unreplayedStore, each)
  }

  /** Positions the writer after the last intact block. */
  private resumeFromScan({ segments, leftovers }: WalStore, scan: ScanResult): void {
    this.unreplayedStore = undefined
    this.start = segments[0]!.number
    this.segment = segments.at(-1)!.number
    this.block = scan.blocks + 1
    for (const [number, end] of scan.ends) {
      this.sizes.set(number, end)
      this.segmentBytes = end
      this.totalBytes += end
    }
    this.checkpointBytes = scan.checkpointBytes
    this.newBytes = scan.newBytes
    if (leftovers.length > 0) mark("log: leftovers")
    for (const name of leftovers) this.obsoleteSegments.push({ name, bytes: 0 })
    this.deleteOld()
  }

  /** The warning for the operator if {@link replay} has truncated an invalid last write. */
  get repairWarning(): string | undefined {
    return this.truncationWarning
  }

  /** Registers the log's only listener. */
  listen(listener: WalListener): void {
    assert(this.listener === undefined, "log already has a listener")
    this.listener = listener
  }

  /** Writes the files of the epoch's initial state, ahead of all records. */
  writeStateFiles([file, ...rest]: ReadonlyArray<StateFile>): void {
    assert(this.lastDurable === 0, "the initial state must precede all records")
    this.writing = file !== undefined
    if (file === undefined) return this.listener?.onDurable()
    this.stateFiles = [...this.stateFiles, file.name]
    this.disk.append(file.name, file.chunks, (failure) =>
      failure === undefined ? this.writeStateFiles(rest) : this.fail(failure)
    )
  }

  /** @throws Error like `Disk.read` */
  readonly readFile: ReadFile = (name, from, length) => {
    const into = new Uint8Array(length)
    this.disk.readInto(name, from, into)
    return into
  }
  get path(): string {
    return this.disk.path
  }

  /** Deletes the initial state, unless a restart would still read it. */
  dropStateFiles(): void {
    if (this.stateFiles.length === 0 || this.neededStateFiles.length > 0) return
    for (const name of this.stateFiles) this.obsoleteSegments.push({ name, bytes: 0 })
    this.stateFiles = []
    this.deleteOld()
  }
  /** The state files that a restart would read, because no checkpoint has replaced them. */
  get neededStateFiles(): ReadonlyArray<string> {
    return this.sizes.has(1) || this.stateFiles.length === 0 ? this.stateFiles : []
  }

  /** Calls {@link queue}, then {@link flush}. */
  append(record: Uint8Array): number {
    const sequence = this.queue(record)
    this.flush()
    return sequence
  }

  /**
   * Starts the next write, unless one is in flight. Ordinary records that are still queued are then
   * written as soon as that write finishes. Call this after queueing each batch of records.
   */
  flush(): void {
    if (this.writing || this.failed !== undefined) return
    if (this.isPartDue) this.writePart(this.activeCheckpoint!)
    else if (this.isWriteDue) this.write()
  }

  private get isWriteDue(): boolean {
    return this.waiting.length > 0 && this.syncTarget > this.lastDurable
  }

  /** Requests that the records up to `sequence`, or by default all records, be made durable. */
  requestSync(sequence = this.lastAppended): void {
    assert(sequence <= this.lastAppended, "only appended records can be synced")
    if (sequence > this.syncTarget) this.syncTarget = sequence
  }

  /**
   * Queues a record, which the caller must not modify afterward. After a failure, the record is
   * numbered but discarded.
   *
   * @param canWait saves an fsync by deferring the record until an urgent record is queued or
   * {@link requestSync} is called
   * @returns the record's sequence number, counting from 1 since `open`. The record is durable once
   * {@link durable} reaches this number.
   */
  queue(record: Uint8Array, canWait = false): number {
    assert(this.unreplayedStore === undefined, "cannot append before the log is replayed")
    this.lastAppended += 1
    if (!canWait) this.requestSync()
    if (this.failed !== undefined) return this.lastAppended
    // A large record shares memory with bytes that `evolve` or a state machine has received. The
    // copy keeps the log intact even if the application modifies those bytes before the write.
    const isLarge = record.length >= LARGE_BYTES_MIN
    const split = splitRecord(isLarge ? concatAll([record], acquireBytes) : record)
    this.totalBytes += split.bytes
    this.newBytes += split.bytes
    this.waiting.push(split)
    return this.lastAppended
  }

  /**
   * Queues a large record in parts, each of which is replayed as a separate record. The parts are
   * not atomic, so a crash may leave only a prefix. Later records wait until all parts are written.
   *
   * @param parts arrays that the log owns from then on, because it reuses their memory
   * @returns the sequence number that the parts share, which is durable once the last part is
   */
  queueParts(parts: Iterable<Uint8Array>): number {
    assert(this.unreplayedStore === undefined, "cannot append before the log is replayed")
    this.lastAppended += 1
    this.requestSync()
    if (this.failed === undefined) this.waiting.push(new PartIterator(parts))
    return this.lastAppended
  }

  /**
   * Starts a checkpoint that replaces all records so far. Once all of its parts are durable, the
   * earlier segments are deleted. The log owns the parts, as in {@link queueParts}.
   */
  checkpoint(parts: Iterable<Uint8Array>): void {
    assert(this.activeCheckpoint === undefined, "a checkpoint is already in progress")
    this.checkpointWanted = false
    this.newBytes = 0
    // The queued records must be written before the checkpoint can start.
    this.requestSync()
    this.activeCheckpoint = {
      parts: new PartIterator(parts),
      before: this.waiting.length,
      start: 0,
      bytes: 0
    }
  }

  /** Makes checkpoints due until the log no longer depends on a corrupt segment. */
  replaceSegment(segment: number): void {
    this.corruptSegment = Math.max(this.corruptSegment, segment)
  }

  /** The durable size in bytes of each segment that a restart would read, by segment number. */
  get segmentSizes(): ReadonlyMap<number, number> {
    return this.sizes
  }

  /**
   * Whether the owner should start a checkpoint. One is due when the log has grown by a segment and
   * by half the size of the last checkpoint, at which point replaying the new records takes about
   * as long as loading the checkpoint. The threshold is capped at half of `logBytesMax`, because
   * only a checkpoint can free space.
   */
  get checkpointDue(): boolean {
    const { logSegmentBytes, logBytesMax } = this.limits
    const thresholdBytes = Math.min(
      Math.max(logSegmentBytes, this.checkpointBytes / 2),
      logBytesMax / 2
    )
    const busy = this.checkpointing || this.obsoleteSegments.length > 0
    const isCorrupt = this.corruptSegment >= this.start
    // The scrubber reads only segments, so the log must not depend on other files for long.
    const isWanted = this.checkpointWanted || isCorrupt || this.neededStateFiles.length > 0
    const isDue = isWanted || this.newBytes >= thresholdBytes
    return !busy && this.failed === undefined && isDue
  }
  /** Whether a checkpoint is queued or being written. */
  get checkpointing(): boolean {
    return this.activeCheckpoint !== undefined
  }

  /** The sequence number of the newest record since `open`, or 0 if there is none. */
  get appended(): number {
    return this.lastAppended
  }
  /** The sequence number up to which all records are durable. */
  get durable(): number {
    return this.lastDurable
  }
  /** The size of the log on disk, including queued records. */
  get bytes(): number {
    return this.totalBytes
  }
  /** The size of the last checkpoint, which approximates the size of the replicated state. */
  get stateBytes(): number {
    return this.checkpointBytes
  }
  /**
   * Whether checkpoints have fallen behind, so that `logBytesMax` bytes have been appended since
   * the last one started. The log still accepts records, but the node rejects new calls.
   */
  get full(): boolean {
    return this.newBytes >= this.limits.logBytesMax
  }
  /** The failure that stopped the log, if any. */
  get failure(): DiskFailure | undefined {
    return this.failed
  }

  /**
   * A checkpoint's first part must be written after the records that it covers and before all later
   * records. From then on, checkpoint writes alternate with ordinary writes.
   */
  private get isPartDue(): boolean {
    if (this.activeCheckpoint === undefined || this.activeCheckpoint.before > 0) return false
    return this.activeCheckpoint.start === 0 || this.recordBytes > 0 || this.waiting.length === 0
  }

  /** Writes the next batch of records, or the next parts of a large record. */
  private write(): void {
    const [first] = this.waiting
    if (first instanceof PartIterator) {
      const taken = this.takeParts(first, this.limits.logSegmentBytes / BLOCKING_WRITES_PER_SEGMENT)
      if (taken === undefined) return
      this.newBytes += taken.bytes
      if (taken.isLast) this.dequeue(1)
      return this.appendBlock(taken.parts, taken.isLast ? 1 : 0)
    }
    const records = this.peekRecords()
    this.dequeue(records.length)
    this.recordBytes = records.reduce((sum, { bytes }) => sum + bytes, 0)
    this.appendBlock(records, records.length)
  }

  /** Returns as many queued records as fit in a segment, and always at least one. */
  private peekRecords(): ReadonlyArray<SplitRecord> {
    const capacity = this.limits.logSegmentBytes - SEGMENT_HEADER_BYTES - BLOCK_HEADER_BYTES
    const countMax = this.activeCheckpoint?.before || this.waiting.length
    const records: Array<SplitRecord> = []
    let bytes = 0
    for (const next of this.waiting) {
      if (next instanceof PartIterator || records.length === countMax) break
      bytes += next.bytes
      if (records.length > 0 && bytes > capacity) break
      records.push(next)
    }
    return records
  }

  private dequeue(count: number): void {
    if (count === this.waiting.length) this.waiting = []
    else this.waiting.splice(0, count)
    const checkpoint = this.activeCheckpoint
    if (checkpoint === undefined || checkpoint.start > 0) return
    assert(count <= checkpoint.before, "a checkpoint must start before any later record is written")
    checkpoint.before -= count
  }

  /** Encodes at least one part, and further parts until they amount to `bytesMin`. */
  private takeParts(from: PartIterator, bytesMin: number) {
    const taken = { parts: [] as Array<SplitRecord>, bytes: 0, isLast: false }
    try {
      do {
        const { part, isLast } = from.take()
        const split = splitRecord(part)
        taken.parts.push(split)
        taken.bytes += split.bytes
        taken.isLast = isLast
      } while (!taken.isLast && taken.bytes < bytesMin)
    } catch (thrown) {
      this.fail(`failed to encode a checkpoint: ${getErrorMessage(thrown)}`)
      return undefined
    }
    this.totalBytes += taken.bytes
    return taken
  }

  /** Writes about as many bytes as the last ordinary write, so that the checkpoint keeps pace. */
  private writePart(checkpoint: Checkpoint): void {
    const isFirst = checkpoint.start === 0
    const taken = this.takeParts(checkpoint.parts, Math.min(this.recordBytes, PACE_BYTES_MAX))
    if (taken === undefined) return
    const { parts, bytes, isLast } = taken
    this.recordBytes = 0
    checkpoint.bytes += bytes
    if (isFirst || isLast) this.beginSegment()
    if (isFirst) checkpoint.start = this.segment
    else if (isLast) mark("log: multipart checkpoint")
    if (isLast) this.start = checkpoint.start
    this.appendBlock(parts, 0, { ofCheckpoint: !(isFirst && isLast), isLast })
  }

  private beginSegment(): void {
    // A segment whose header was torn has been truncated to size 0. Reuse it, because the reader
    // would report corruption if a segment without a header were followed by another segment.
    if (this.segmentBytes > 0) this.segment += 1
    this.segmentBytes = 0
  }

  /** @param count the number of records that become durable with this block */
  private appendBlock(
    records: ReadonlyArray<SplitRecord>,
    count: number,
    { ofCheckpoint = false, isLast = false } = {}
  ): void {
    assert(!this.writing, "only one write may be in flight")
    assert(this.failed === undefined, "a failed log must not be written")
    assert(records.length > 0, "a block must not be empty")
    assert(
      this.lastDurable + count + this.waiting.length === this.lastAppended,
      "every record must be durable, in this block or queued"
    )
    const chunks = [...encodeBlock(records, this.block, this.seed, ofCheckpoint)]
    const length = sumLengths(chunks)
    const overflows = this.segmentBytes + length > this.limits.logSegmentBytes
    if (overflows && this.segmentBytes > SEGMENT_HEADER_BYTES) this.beginSegment()
    if (this.segmentBytes === 0) {
      const { storeId, owner, segment: number, start, block: sequence } = this
      chunks.unshift(encodeSegmentHeader({ storeId, owner, number, start, sequence }))
    }
    const bytes = sumLengths(chunks)
    for (const record of records) this.totalBytes -= record.bytes
    this.totalBytes += bytes
    this.segmentBytes += bytes
    this.block += 1
    this.writing = true
    const name = formatSegmentName(this.segment)
    const onWriteEnd = this.onWriteStart?.()
    this.disk.append(name, chunks, (failure) => {
      onWriteEnd?.()
      for (const { record } of records) releaseBytes(record)
      this.finishWrite(failure, count, isLast)
    })
  }

  private finishWrite(
    failure: DiskFailure | undefined,
    count: number,
    isCheckpoint: boolean
  ): void {
    assert(this.writing, "no write is in flight")
    if (failure !== undefined) return this.fail(failure)
    this.lastDurable += count
    assert(this.lastDurable <= this.lastAppended, "only appended records can be durable")
    this.sizes.set(this.segment, this.segmentBytes)
    this.writing = false
    if (isCheckpoint) this.dropOldSegments()
    // Start the next write before notifying the listener, so that the disk and the CPU work in
    // parallel. Parts are left for the next `flush`, because encoding them takes time.
    const hasRecordsDue = this.isWriteDue && !(this.waiting[0] instanceof PartIterator)
    if (hasRecordsDue && !this.isPartDue) this.write()
    this.listener?.onDurable()
  }

  private fail(failure: DiskFailure): void {
    if (this.failed !== undefined) return
    // Never retry: after a failed fsync, a second fsync may succeed even though data was lost.
    this.failed = failure
    this.waiting = []
    this.listener?.onFailure(failure)
  }

  /** Deletes the segments that precede the checkpoint that has just become durable. */
  private dropOldSegments(): void {
    assert(this.activeCheckpoint?.start === this.start, "the log must start at the new checkpoint")
    assert(this.sizes.has(this.start), "a checkpoint's first segment must be durable")
    this.checkpointBytes = this.activeCheckpoint.bytes
    this.activeCheckpoint = undefined
    for (const [number, bytes] of this.sizes) {
      if (number >= this.start) continue
      this.sizes.delete(number)
      this.obsoleteSegments.push({ name: formatSegmentName(number), bytes })
    }
    this.deleteOld()
  }

  /** Deletes obsolete segments one at a time. After a crash, the next start deletes the rest. */
  private deleteOld(): void {
    const next = this.obsoleteSegments[0]
    if (next === undefined || this.deleting) return
    this.deleting = true
    this.disk.remove(next.name, (failure) => {
      this.deleting = false
      if (failure !== undefined) return this.fail(failure)
      this.obsoleteSegments.shift()
      this.totalBytes -= next.bytes
      assert(this.totalBytes >= this.segmentBytes, "the log's size must include its newest segment")
      this.deleteOld()
    })
  }
}

const createStore = (options: WalOptions): WalStore | StorageProblem => {
  const { disk, owner } = options
  const foreign = findForeignFile(disk)
  if (typeof foreign === "string") return describeForeignFile(disk.path, foreign)
  if (foreign !== undefined) return foreign
  const storeId = options.storeId.slice()
  const name = formatSegmentName(1)
  const header = { storeId, owner, number: 1, start: 1, sequence: 1 }
  try {
    disk.create(name, encodeSegmentHeader(header))
  } catch (thrown) {
    return describeDiskError(`${disk.path}/${name}`, thrown)
  }
  return { storeId, segments: [{ name, number: 1, header }], leftovers: [] }
}
