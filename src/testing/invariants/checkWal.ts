import { bytesEqual, joinPieces } from "../../base/bytes.ts"
import type { Repeats } from "../../replica/wal/dedup.ts"
import { decodeRecord } from "../../replica/wal/recordCodec.ts"
import type { LogCore } from "../../replica/wal/wal.ts"
import type { LogEntry, LogRecord } from "../../server/types/logRecord.ts"

/** Gets the events of a node's log, also after restarts. */
export interface LogWatch {
  /** A record became durable, or survived a crash: its parts. Called once for each record. */
  readonly durable: (parts: ReadonlyArray<Uint8Array>) => void
  /** A checkpoint became durable, or survived a crash. */
  readonly checkpoint: () => void
  /** The log broke its promise. */
  readonly broken: (what: string) => void
}

/** A record, or a checkpoint. */
interface Written {
  readonly parts: Array<Uint8Array>
  /** False: the log has not taken all parts yet. */
  isWhole: boolean
}

/**
 * Remembers, outside the node, all records of its log, and which of them the log reported as
 * durable. After a restart the log must have the last durable checkpoint, every durable record
 * after it, then some of the other records, in order, and nothing else.
 */
export class LogMemory {
  private readonly watch: LogWatch
  /** The last durable checkpoint. */
  private checkpoint: ReadonlyArray<Uint8Array> = []
  /** Durable records that it does not cover. */
  private kept: Array<Written> = []
  /** Records since the last restart that are not known to be durable. */
  private pending: Array<Written> = []
  /** The checkpoint under way, and the number of records in `kept` and `pending` that it covers. */
  private begun: { readonly written: Written; readonly covers: number } | undefined

  constructor(watch: LogWatch) {
    this.watch = watch
  }

  /** Watches `log`: notes every record that is written or read. */
  wrap(log: LogCore): LogCore {
    const { replaying, queue, queueParts, checkpoint, listen } = log
    let known = 0
    const noting: Partial<LogCore> = {
      replaying: (each) => this.replaying((take) => replaying.call(log, take), each),
      // `append` calls it, too.
      queue: (record, canWait) => {
        this.pending.push({ parts: [record], isWhole: true })
        return queue.call(log, record, canWait)
      },
      queueParts: (parts) => {
        const written = { parts: [], isWhole: false }
        this.pending.push(written)
        return queueParts.call(log, noted(parts, written))
      },
      checkpoint: (parts) => {
        const written = { parts: [], isWhole: false }
        this.begun = { written, covers: this.kept.length + this.pending.length }
        checkpoint.call(log, noted(parts, written))
      },
      listen: ({ durable, failed }) => {
        const noted = (): void => {
          for (; known < log.durable; known++) this.keep(this.pending.shift()!)
          if (!log.checkpointing) this.begin()
          durable()
        }
        listen.call(log, { durable: noted, failed })
      }
    }
    return Object.assign(log, noting)
  }

  private *replaying(
    from: LogCore["replaying"],
    each: (record: Uint8Array) => void
  ): ReturnType<LogCore["replaying"]> {
    const found: Array<Uint8Array> = []
    const invalid = yield* from((record) => void found.push(record.slice()))
    if (invalid === undefined) this.replayed(found)
    for (const record of found) each(record)
    return invalid
  }

  private keep(record: Written): void {
    this.watch.durable(record.parts)
    this.kept.push(record)
  }

  /** The log begins with the last checkpoint. */
  private begin(): void {
    if (this.begun === undefined) return
    const { written, covers } = this.begun
    this.begun = undefined
    while (this.kept.length < covers) this.keep(this.pending.shift()!)
    this.kept = this.kept.slice(covers)
    this.checkpoint = written.parts
    this.watch.checkpoint()
  }

  /** The log must have `kept`, and may have all of `expected`. */
  private expected() {
    const kept = [...this.checkpoint, ...this.kept.flatMap((record) => record.parts)]
    return { kept, expected: [...kept, ...this.pending.flatMap((record) => record.parts)] }
  }

  private replayed(found: ReadonlyArray<Uint8Array>): void {
    // It may be durable although nobody was told.
    const { parts = [], isWhole = false } = this.begun?.written ?? {}
    // Records may have changed nothing. Then a checkpoint has the bytes of the one before, and only
    // the records after it tell them apart.
    const before = this.expected()
    const isAsBefore = startsWith(found, before.kept) && startsWith(before.expected, found)
    if (isWhole && startsWith(found, parts) && !isAsBefore) this.begin()
    this.begun = undefined
    const { kept, expected } = this.expected()
    if (found.length < kept.length) {
      const lost = kept.length - found.length
      this.watch.broken(`${lost} of ${kept.length} durable records are missing`)
    }
    if (found.length > expected.length) {
      this.watch.broken(`it has ${found.length} records, ${expected.length} were written`)
    }
    const wrong = found.findIndex((record, i) => expected[i] && !bytesEqual(record, expected[i]))
    if (wrong >= 0) this.watch.broken(`record ${wrong + 1} came back with other bytes`)
    let left = found.length - kept.length
    for (const record of this.pending) {
      if (left <= 0) break
      // The first parts of a record stay in the log, and mean nothing without the last one.
      if (record.isWhole && record.parts.length <= left) this.keep(record)
      else this.kept.push({ parts: record.parts.slice(0, left), isWhole: false })
      left -= record.parts.length
    }
    this.pending = []
  }
}

const startsWith = (all: ReadonlyArray<Uint8Array>, first: ReadonlyArray<Uint8Array>): boolean =>
  first.every((record, i) => all[i] !== undefined && bytesEqual(record, all[i]))

function* noted(parts: Iterable<Uint8Array>, written: Written): Generator<Uint8Array> {
  for (const part of parts) {
    written.parts.push(part)
    yield part
  }
  written.isWhole = true
}

/**
 * Joins what `encodeParts` has made of one record.
 * @param repeats has seen the records before it
 */
export const decodeParts = (
  parts: ReadonlyArray<Uint8Array>,
  repeats: Repeats
): LogRecord | undefined => {
  const records = parts.map((part) => decodeRecord(part, repeats))
  const entries: Array<LogEntry> = []
  let bodies: Array<Uint8Array> = []
  for (const entry of records.flatMap((record) => record?.entries ?? [])) {
    if (entry.kind === "part") bodies.push(entry.body)
    else if (entry.kind === "installed" && bodies.length > 0) {
      entries.push({ ...entry, body: joinPieces(bodies) })
      bodies = []
    } else entries.push(entry)
  }
  return records.includes(undefined) ? undefined : { entries }
}
