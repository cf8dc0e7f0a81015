import { bytesEqual, concatAll } from "../../base/bytes.ts"
import { formatCount } from "../../base/formatCount.ts"
import type { WalEntry, WalRecord } from "../../server/engine/types/walRecord.ts"
import type { RecentBodies } from "../../server/wal/recentBodies.ts"
import { decodeRecord } from "../../server/wal/recordCodec.ts"
import type { Wal } from "../../server/wal/wal.ts"

/** Receives the events of a node's WAL, across restarts. */
export interface WalObserver {
  /** Called once per record, with its parts, when it is synced or is recovered after a crash. */
  readonly onDurable: (parts: ReadonlyArray<Uint8Array>) => void
  /** Called when a checkpoint is synced or is recovered after a crash. */
  readonly onCheckpoint: () => void
  /** Called when recovery violates the WAL's durability guarantee. */
  readonly onViolation: (reason: string) => void
}

/** A record or a checkpoint. Either may be written in several parts, if it is large. */
interface WrittenRecord {
  readonly parts: Array<Uint8Array>
  /** Whether the WAL has consumed all of the parts. */
  isComplete: boolean
}

/**
 * Checks WAL recovery against a copy of the written records that survives the node's crashes.
 *
 * After a restart, the WAL must contain exactly the last durable checkpoint, every later record
 * that it reported as durable, and a prefix of the remaining records.
 */
export class WalChecker {
  private readonly observer: WalObserver
  /** The last durable checkpoint. */
  private checkpoint: ReadonlyArray<Uint8Array> = []
  /** The durable records that the checkpoint does not cover. */
  private durableRecords: Array<WrittenRecord> = []
  /** Records since the last restart that are not known to be durable. */
  private pending: Array<WrittenRecord> = []
  /**
   * The checkpoint that is being written. It replaces the first `covers` records, counted through
   * `durableRecords` and then through `pending`.
   */
  private pendingCheckpoint:
    | { readonly written: WrittenRecord; readonly covers: number }
    | undefined

  constructor(observer: WalObserver) {
    this.observer = observer
  }

  /** Instruments `log` in place, so that the checker sees every record that is written or read. */
  wrap(log: Wal): Wal {
    const { replaySteps, queue, queueParts, checkpoint, listen } = log
    let reportedCount = 0
    const overrides: Partial<Wal> = {
      replaySteps: (each) => this.replay((take) => replaySteps.call(log, take), each),
      // `append` calls `queue`, so it needs no wrapper.
      queue: (record, canWait) => {
        this.pending.push({ parts: [record], isComplete: true })
        return queue.call(log, record, canWait)
      },
      queueParts: (parts) => {
        const written = { parts: [], isComplete: false }
        this.pending.push(written)
        return queueParts.call(log, recordParts(parts, written))
      },
      checkpoint: (parts) => {
        const written = { parts: [], isComplete: false }
        this.pendingCheckpoint = {
          written,
          covers: this.durableRecords.length + this.pending.length
        }
        checkpoint.call(log, recordParts(parts, written))
      },
      listen: ({ onDurable, onFailure }) => {
        const handleDurable = (): void => {
          for (; reportedCount < log.durable; reportedCount++)
            this.markDurable(this.pending.shift()!)
          if (!log.checkpointing) this.commitCheckpoint()
          onDurable()
        }
        listen.call(log, { onDurable: handleDurable, onFailure })
      }
    }
    return Object.assign(log, overrides)
  }

  private *replay(
    replaySteps: Wal["replaySteps"],
    onRecord: (record: Uint8Array) => void
  ): ReturnType<Wal["replaySteps"]> {
    const recovered: Array<Uint8Array> = []
    const invalid = yield* replaySteps((record) => void recovered.push(record.slice()))
    if (invalid === undefined) this.checkReplay(recovered)
    for (const record of recovered) onRecord(record)
    return invalid
  }

  private markDurable(record: WrittenRecord): void {
    if (!record.parts.slice(0, -1).every(hasNoEffect))
      this.observer.onViolation("a crash could have kept only some effects of a step")
    this.observer.onDurable(record.parts)
    this.durableRecords.push(record)
  }

  /** Marks the pending checkpoint as durable, and drops the records that it covers. */
  private commitCheckpoint(): void {
    if (this.pendingCheckpoint === undefined) return
    const { written, covers } = this.pendingCheckpoint
    this.pendingCheckpoint = undefined
    while (this.durableRecords.length < covers) this.markDurable(this.pending.shift()!)
    this.durableRecords = this.durableRecords.slice(covers)
    this.checkpoint = written.parts
    this.observer.onCheckpoint()
  }

  /** Recovery must return a prefix of `expected` that includes all of `kept`. */
  private getExpected() {
    const kept = [...this.checkpoint, ...this.durableRecords.flatMap((record) => record.parts)]
    return { kept, expected: [...kept, ...this.pending.flatMap((record) => record.parts)] }
  }

  private checkReplay(found: ReadonlyArray<Uint8Array>): void {
    // The pending checkpoint may have become durable without being reported before the crash.
    const { parts = [], isComplete = false } = this.pendingCheckpoint?.written ?? {}
    // A matching prefix does not prove that the pending checkpoint was recovered. If the records
    // that it covers changed nothing, it is identical to the old checkpoint, so also test whether
    // the recovered records are those that follow the old checkpoint.
    const before = this.getExpected()
    const matchesOldCheckpoint =
      startsWith(found, before.kept) && startsWith(before.expected, found)
    if (isComplete && startsWith(found, parts) && !matchesOldCheckpoint) this.commitCheckpoint()
    this.pendingCheckpoint = undefined
    const { kept, expected } = this.getExpected()
    if (found.length < kept.length) {
      const lost = kept.length - found.length
      this.observer.onViolation(`${lost} of ${kept.length} durable records are missing`)
    }
    if (found.length > expected.length) {
      this.observer.onViolation(
        `recovered ${formatCount(found.length, "record")}, but only ${expected.length} were written`
      )
    }
    const mismatch = found.findIndex((record, i) => expected[i] && !bytesEqual(record, expected[i]))
    if (mismatch >= 0)
      this.observer.onViolation(`record ${mismatch + 1} differs from the record that was written`)
    let remaining = found.length - kept.length
    for (const record of this.pending) {
      if (remaining <= 0) break
      // A partially written record stays in the WAL, but has no effect without its last part.
      if (record.isComplete && record.parts.length <= remaining) this.markDurable(record)
      else this.durableRecords.push({ parts: record.parts.slice(0, remaining), isComplete: false })
      remaining -= record.parts.length
    }
    this.pending = []
  }
}

/** The pieces of a snapshot take effect only with the entry that installs it. */
const hasNoEffect = (record: Uint8Array): boolean =>
  decodeRecord(record)?.entries.every(({ kind }) => kind === "part") ?? true

const startsWith = (
  records: ReadonlyArray<Uint8Array>,
  prefix: ReadonlyArray<Uint8Array>
): boolean =>
  prefix.every((record, i) => records[i] !== undefined && bytesEqual(record, records[i]))

function* recordParts(parts: Iterable<Uint8Array>, written: WrittenRecord): Generator<Uint8Array> {
  for (const part of parts) {
    // The log reuses the memory of a part once it is written.
    written.parts.push(part.slice())
    yield part
  }
  written.isComplete = true
}

/**
 * Reassembles a record from the parts that `encodeParts` produced.
 * @param recent the decoder's state after the preceding records, to which this record may refer
 */
export const decodeParts = (
  parts: ReadonlyArray<Uint8Array>,
  recent: RecentBodies
): WalRecord | undefined => {
  const records = parts.map((part) => decodeRecord(part, recent))
  const entries: Array<WalEntry> = []
  let bodies: Array<Uint8Array> = []
  for (const entry of records.flatMap((record) => record?.entries ?? [])) {
    if (entry.kind === "part") bodies.push(entry.body)
    else if (entry.kind === "installed" && bodies.length > 0) {
      entries.push({ ...entry, body: concatAll(bodies) })
      bodies = []
    } else entries.push(entry)
  }
  return records.includes(undefined) ? undefined : { entries }
}
