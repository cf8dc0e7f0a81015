/**
 * The scrubber, which verifies a running node's WAL in the background.
 *
 * A node reads its WAL only when it starts. Without scrubbing, corruption would accumulate unseen
 * on several disks and surface all at once after a power cut. A running node still holds everything
 * that its WAL describes in memory, so it repairs a corrupt segment by writing a checkpoint, which
 * replaces the segment. The node forgets nothing, and therefore keeps its identity.
 *
 * Invariants:
 * - Only durable bytes are verified, so a write in flight is never mistaken for corruption.
 * - At most one read of {@link SCRUB_READ_BYTES} is in flight, and at most one starts per second.
 */
import { crc32 } from "../../base/crc32.ts"
import { getErrorMessage, isDataLoss } from "../../base/errorMessage.ts"
import type { Disk } from "../../base/ports.ts"
import { isError } from "../../base/realm.ts"
import {
  BLOCK_HEADER_BYTES,
  computeBlockSeed,
  decodeBlockHeader,
  decodeSegmentHeader,
  formatSegmentName,
  SEGMENT_HEADER_BYTES
} from "./format.ts"
import type { Wal } from "./wal.ts"

export const SCRUB_READ_BYTES = 524_288
const READ_INTERVAL_MS = 1_000

interface ScrubberOptions {
  readonly log: Wal
  readonly disk: Disk
  /** The pause before each pass over the log. */
  readonly pauseMs: number
  /** Receives one line for each corrupt segment. */
  readonly warn: (line: string) => void
}

/** A request to read a segment from an offset. */
interface ReadRequest {
  readonly segment: number
  readonly offset: number
}
/** Yields the reads that it needs, and is resumed with their results. */
type ReadSteps<A> = Generator<ReadRequest, A, Uint8Array | Error>

/** Scrubs one log. The scrubber sets no timers, so its owner calls {@link tick}. */
export class WalScrubber {
  private readonly options: ScrubberOptions
  /** The current pass. It is absent between passes, so that its buffer can be collected. */
  private pass: { readonly steps: ReadSteps<void>; readonly buffer: Uint8Array } | undefined
  private nextRead: ReadRequest | undefined
  /** The earliest time for the next read. It is absent until a tick starts the pause. */
  private dueMs: number | undefined
  private isReading = false
  private isStopped = false

  constructor(options: ScrubberOptions) {
    this.options = options
  }

  /** Starts the next read if it is due. Call it at least once a second for the full rate. */
  tick(nowMs: number): void {
    this.dueMs ??= nowMs + this.options.pauseMs
    if (this.isStopped || this.isReading || nowMs < this.dueMs) return
    this.dueMs = nowMs + READ_INTERVAL_MS
    if (this.pass === undefined) {
      this.pass = { steps: this.scrubLog(), buffer: new Uint8Array(SCRUB_READ_BYTES) }
      this.advance(this.pass.steps.next())
    }
    if (this.nextRead === undefined) return
    const { steps, buffer } = this.pass
    const { segment, offset } = this.nextRead
    this.isReading = true
    this.options.disk.readAsync(formatSegmentName(segment), offset, buffer, (result) => {
      this.isReading = false
      if (this.isStopped) return
      this.advance(steps.next(typeof result === "number" ? buffer.subarray(0, result) : result))
    })
  }

  /** Ignores the read in flight, because the log's files may be deleted from now on. */
  stop(): void {
    this.isStopped = true
  }

  private advance({ done, value }: IteratorResult<ReadRequest, void>): void {
    this.nextRead = done === true ? undefined : value
    if (done !== true) return
    this.pass = undefined
    this.dueMs = undefined
  }

  /** Verifies the bytes that are durable when the pass starts, so that every pass ends. */
  private *scrubLog(): ReadSteps<void> {
    const { log, disk, warn } = this.options
    for (const [segment, size] of [...log.segmentSizes]) {
      if (size === 0 || !log.segmentSizes.has(segment)) continue
      const problem = yield* findCorruption(segment, size, computeBlockSeed(log.storeId))
      // A checkpoint may have deleted the segment during the reads.
      if (problem === undefined || !log.segmentSizes.has(segment)) continue
      log.replaceSegment(segment)
      const repair = "replacing the segment with a checkpoint; check the disk"
      warn(
        `log corruption detected: ${disk.path}/${formatSegmentName(segment)}: ${problem}; ${repair}`
      )
    }
  }
}

/** Describes the first corruption in the first `size` bytes of a segment, if there is any. */
function* findCorruption(
  segment: number,
  size: number,
  seed: number
): ReadSteps<string | undefined> {
  let chunk: Uint8Array = new Uint8Array(0)
  let chunkOffset = 0
  let failure: Error | undefined
  /** Returns the bytes from `offset` on: at least `least`, unless the file ends or a read fails. */
  function* bytesAt(offset: number, least: number): ReadSteps<Uint8Array> {
    if (offset + least > chunkOffset + chunk.length) {
      const result = yield { segment, offset }
      failure = isError(result) ? result : undefined
      chunk = isError(result) ? new Uint8Array(0) : result
      chunkOffset = offset
    }
    return chunk.subarray(offset - chunkOffset)
  }
  const problemAt = (offset: number): string | undefined => {
    if (failure === undefined) return `invalid data at byte ${offset}`
    // An error such as running out of file descriptors says nothing about the data.
    return isDataLoss(failure) ? `${getErrorMessage(failure)} at byte ${offset}` : undefined
  }

  const header = decodeSegmentHeader(yield* bytesAt(0, SEGMENT_HEADER_BYTES))
  if (typeof header !== "object" || header.number !== segment) return problemAt(0)
  for (let start = SEGMENT_HEADER_BYTES, { sequence } = header; start < size; sequence++) {
    const block = decodeBlockHeader(yield* bytesAt(start, BLOCK_HEADER_BYTES), 0, seed)
    if (block?.sequence !== sequence) return problemAt(start)
    const end = start + block.end
    let checksum = seed
    for (let at = start + BLOCK_HEADER_BYTES; at < end;) {
      const bytes = (yield* bytesAt(at, 1)).subarray(0, end - at)
      if (bytes.length === 0) return problemAt(start)
      checksum = crc32(bytes, 0, bytes.length, checksum)
      at += bytes.length
    }
    if (checksum !== block.checksum) return problemAt(start)
    start = end
  }
  return undefined
}
