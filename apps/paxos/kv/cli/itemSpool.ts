/**
 * Assembles the items of a backup on disk, with an external merge sort.
 *
 * The scan of the store is one sorted *run*, a file with one line of JSON per item. Clients can
 * rewrite the whole store during the scan, so their changes are also written out, as further runs.
 * If several runs contain a key, the latest run wins.
 */
import { mkdtempSync, rmSync } from "node:fs"
import { join } from "node:path"
import { toJsonString } from "@bufbuild/protobuf"
import { type Item, ItemSchema } from "../../../../gen/paxos/v1/store_pb.ts"
import * as Backup from "../../../../src/platform-node/Backup.ts"
import { toLatin1 } from "../commands.ts"

/** The size of the changes that are sorted in memory. */
const RUN_BYTES = 4_194_304
const WRITE_BYTES = 1_048_576

const encodeItem = (item: Item): Buffer => Buffer.from(`${toJsonString(ItemSchema, item)}\n`)

/** Returns an item's metadata without decoding its value, which may be large. */
export const decodeItemHeader = (line: Buffer) => {
  const { key, revision = 0, deleted } = JSON.parse(line.toString())
  return {
    key: toLatin1(Buffer.from(key, "base64")),
    revision: Number(revision),
    isDeleted: deleted === true
  }
}

export class ItemSpool {
  /** The number of items that {@link read} has produced. */
  count = 0
  private readonly directory: string
  private readonly runBytes: number
  private readonly scan: Backup.AtomicFileWriter
  private readonly runs: Array<string> = []
  private readonly changes = new Map<string, Buffer>()
  private changedBytes = 0
  private files = 0

  /** @param prefix the start of the temporary directory's path */
  constructor(prefix: string, runBytes = RUN_BYTES) {
    this.directory = mkdtempSync(prefix)
    this.runBytes = runBytes
    this.scan = new Backup.AtomicFileWriter(join(this.directory, "scan"))
  }

  /** Adds the next items of the scan, and the changes to earlier items. */
  add(items: ReadonlyArray<Item>, changes: ReadonlyArray<Item>): void {
    this.scan.write(Buffer.concat(items.map(encodeItem)))
    for (const item of changes) {
      const line = encodeItem(item)
      this.changes.set(toLatin1(item.key), line)
      this.changedBytes += line.length
    }
    if (this.changedBytes >= this.runBytes) this.flushChanges()
  }

  /** Ends the scan, and yields the lines of the remaining items in key order, in large chunks. */
  *read(): Generator<Buffer, void> {
    this.scan.appendChecksum()
    this.scan.commit()
    this.flushChanges()
    const merged = merge(join(this.directory, "scan"), this.mergeRuns(this.runs), false)
    yield* batchLines(this.countLines(merged))
  }

  /** Deletes the temporary files. */
  close(): void {
    this.scan.abort()
    rmSync(this.directory, { recursive: true, force: true })
  }

  private *countLines(lines: Iterable<Buffer>): Generator<Buffer, void> {
    for (const line of lines) {
      this.count++
      yield line
    }
  }

  private flushChanges(): void {
    const keys = [...this.changes.keys()].sort()
    this.runs.push(this.writeRun(keys.map((key) => this.changes.get(key)!)))
    this.changes.clear()
    this.changedBytes = 0
  }

  /** Merges two runs at a time, so that the number of read buffers is constant. */
  private mergeRuns(runs: ReadonlyArray<string>): string {
    if (runs.length === 1) return runs[0]!
    const older = this.mergeRuns(runs.slice(0, runs.length >> 1))
    const newer = this.mergeRuns(runs.slice(runs.length >> 1))
    const merged = this.writeRun(merge(older, newer, true))
    for (const file of [older, newer]) rmSync(file)
    return merged
  }

  private writeRun(lines: Iterable<Buffer>): string {
    const file = join(this.directory, `changes-${this.files++}`)
    Backup.writeFile(file, batchLines(lines))
    return file
  }
}

/** Merges two runs. Deletions must be kept as long as an even older run remains to be merged. */
function* merge(older: string, newer: string, keepsDeletions: boolean): Generator<Buffer, void> {
  const lines = splitLines(Backup.readChecksummed(older))
  const next = () => {
    const { value: line } = lines.next()
    return line === undefined ? undefined : { line, key: decodeItemHeader(line).key }
  }
  let old = next()
  for (const line of splitLines(Backup.readChecksummed(newer))) {
    const { key, isDeleted } = decodeItemHeader(line)
    for (; old !== undefined && old.key <= key; old = next()) if (old.key < key) yield old.line
    if (keepsDeletions || !isDeleted) yield line
  }
  if (old !== undefined) yield old.line
  yield* lines
}

export function* splitLines(pieces: Iterable<Uint8Array>): Generator<Buffer, void> {
  let rest = Buffer.alloc(0)
  for (const piece of pieces) {
    const bytes = Buffer.concat([rest, piece])
    let offset = 0
    for (let end = bytes.indexOf("\n"); end >= 0; end = bytes.indexOf("\n", offset)) {
      yield bytes.subarray(offset, end + 1)
      offset = end + 1
    }
    rest = bytes.subarray(offset)
  }
}

/** Joins lines into large chunks, which are faster to write. */
function* batchLines(lines: Iterable<Buffer>): Generator<Buffer, void> {
  let [waiting, bytes] = [[] as Buffer[], 0]
  for (const line of lines) {
    waiting.push(line)
    bytes += line.length
    if (bytes < WRITE_BYTES) continue
    yield Buffer.concat(waiting)
    ;[waiting, bytes] = [[], 0]
  }
  yield Buffer.concat(waiting)
}
