/** Helpers for WAL tests, including a disk whose writes complete under test control. */
import { LIMITS } from "../../../src/base/limits.ts"
import type { Disk, DiskFailure } from "../../../src/base/ports.ts"
import { type StorageProblem, Wal } from "../../../src/server/wal/wal.ts"
import { MemoryDisk } from "./memoryDisk.ts"

export const OWNER = 'node 3 of group "reg"'
export const STORE_ID = Uint8Array.from({ length: 16 }, (_, at) => at + 1)
export type Files = ReadonlyMap<string, Uint8Array>

/** A disk whose writes wait in `pending` until `finish` completes them. */
export class SteppedDisk extends MemoryDisk {
  readonly pending: Array<() => void> = []
  appends = 0
  readonly truncated: Array<string> = []
  failure: DiskFailure | undefined

  constructor(files?: Files) {
    const pending: Array<() => void> = []
    super({ later: (run) => pending.push(run), ...(files === undefined ? {} : { files }) })
    this.pending = pending
  }
  override append(...[name, chunks, done]: Parameters<Disk["append"]>): void {
    this.appends += 1
    const { failure } = this
    if (failure !== undefined) this.pending.push(() => done(failure))
    else super.append(name, chunks, done)
  }
  override truncate(name: string, length: number): void {
    this.truncated.push(`${name} ${length}`)
    super.truncate(name, length)
  }
  /** Completes the oldest write. */
  finish(): void {
    this.pending.shift()?.()
  }
  /** Completes all writes, including any that their callbacks start. */
  settle(): void {
    while (this.pending.length > 0) this.finish()
  }
}

interface OpenOptions {
  readonly init?: boolean
  readonly segment?: number
  readonly max?: number
  readonly storeId?: Uint8Array
  readonly owner?: string
}

/** Opens a WAL without replaying it. */
export const openWithoutReplay = (disk: Disk, options: OpenOptions = {}): Wal | StorageProblem =>
  Wal.open({
    disk,
    init: options.init ?? false,
    storeId: options.storeId ?? STORE_ID,
    owner: options.owner ?? OWNER,
    limits: {
      ...LIMITS,
      logSegmentBytes: options.segment ?? 1_000_000,
      logBytesMax: options.max ?? 1_000_000
    }
  })

const found = new WeakMap<Wal, Array<Array<number>>>()

/** Opens and replays a WAL. */
export const tryOpenWal = (disk: Disk, options?: OpenOptions): Wal | StorageProblem => {
  const log = openWithoutReplay(disk, options)
  if (!(log instanceof Wal)) return log
  const records: Array<Array<number>> = []
  const invalid = log.replay((record) => records.push([...record]))
  found.set(log, records)
  return invalid ?? log
}

export const openWal = (...args: Parameters<typeof tryOpenWal>): Wal => {
  const log = tryOpenWal(...args)
  if (log instanceof Wal) return log
  throw new Error(`refused: ${log.location}: ${log.reason}; ${log.hint}`)
}

/** Returns the records that {@link tryOpenWal} replayed. */
export const getReplayed = (log: Wal): Array<Array<number>> => found.get(log)!

/**
 * Returns the files of a log with these records, one block each, in segments of `segment` bytes.
 */
export const writeWalFiles = (
  records: ReadonlyArray<ReadonlyArray<number>>,
  segment?: number
): Map<string, Uint8Array> => {
  const disk = new SteppedDisk()
  const log = openWal(disk, { init: true, ...(segment === undefined ? {} : { segment }) })
  for (const record of records) {
    log.append(Uint8Array.from(record))
    disk.settle()
  }
  return disk.snapshot()
}

/** Returns `files` with one file changed. */
export const changeFile = (
  files: Files,
  name: string,
  to: (file: Uint8Array) => Uint8Array
): Files => new Map([...files].map(([at, bytes]) => [at, at === name ? to(bytes.slice()) : bytes]))
