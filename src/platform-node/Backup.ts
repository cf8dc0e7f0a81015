/**
 * The format of backup files, which `saveBackup` writes and `quorate recover` reads.
 *
 * A file consists of a one-line JSON header, a snapshot of the state, and a SHA-256 checksum of
 * both. Files are streamed in either direction, so memory use does not depend on the state's size.
 */
import { createHash, randomBytes } from "node:crypto"
import {
  closeSync,
  fsyncSync,
  openSync,
  readSync,
  realpathSync,
  renameSync,
  rmSync,
  statSync,
  writeSync
} from "node:fs"
import { dirname } from "node:path"
import * as Schema from "effect/Schema"
import { NO_BYTES } from "../base/bytes.ts"
import { tryOrUndefined } from "../base/tryOrUndefined.ts"
import { isExactly } from "../group/groupSchema.ts"
import { syncDirectory } from "./files/fileDisk.ts"
import { getSystemErrorCode } from "./files/systemError.ts"

/** The first line of a backup. */
export const BackupHeader = Schema.Struct({
  /** A random string that identifies the backup. */
  id: Schema.String,
  /** When the backup began, by the clock of the machine that took it. */
  timeMs: Schema.Number,
  /** The service that owns the state machine, and the last index that its lane has applied. */
  service: Schema.String,
  lane: Schema.NonEmptyString,
  index: Schema.Natural,
  /** The settings with which a cluster is restored. */
  group: Schema.Struct({
    name: Schema.String,
    faults: Schema.Literals(["crash", "byzantine"]),
    stateBytesMax: Schema.Number
  })
})
export type BackupHeader = typeof BackupHeader.Type

const STANDARD_OUTPUT = 1

/**
 * Streams data to a file that only its owner can read. An existing file is replaced atomically,
 * once the new file is durable. Symbolic links are followed, and a pipe or a device is written to
 * directly instead of being replaced.
 */
export class AtomicFileWriter {
  private readonly fd: number
  /** The file to replace on commit. Absent for a pipe or a device. */
  private readonly target: string | undefined
  /**
   * The path being written. A temporary file has a random name, because two backups to the same
   * destination may run at once.
   */
  private readonly path: string
  private readonly digest = createHash("sha256")
  private isOpen = true

  /** @param file the destination path, or `"-"` for standard output */
  constructor(file: string) {
    const existing = file === "-" ? undefined : statSync(file, { throwIfNoEntry: false })
    const isRegularFile = file !== "-" && (existing === undefined || existing.isFile())
    this.target = isRegularFile ? (existing === undefined ? file : realpathSync(file)) : undefined
    this.path = isRegularFile ? `${this.target}.${randomBytes(4).toString("hex")}.new` : file
    this.fd =
      file === "-" ? STANDARD_OUTPUT : openSync(this.path, isRegularFile ? "wx" : "w", 0o600)
  }

  /** Writes all of `part` synchronously, and adds it to the checksum. */
  write(part: string | Uint8Array): void {
    const bytes = typeof part === "string" ? Buffer.from(part) : part
    this.digest.update(bytes)
    for (let left = bytes; left.length > 0;) {
      try {
        left = left.subarray(writeSync(this.fd, left))
      } catch (error) {
        // EAGAIN means that a pipe is full, so wait for its reader.
        if (getSystemErrorCode(error) !== "EAGAIN") throw error
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, PIPE_RETRY_MS)
      }
    }
  }

  /** Appends the checksum of everything written so far, which {@link openBackup} verifies. */
  appendChecksum(): void {
    this.write(`${this.digest.copy().digest("hex")}\n`)
  }

  /**
   * Syncs the file and renames it to its destination.
   * @returns false for a pipe or a device, to which the caller must write nothing further
   */
  commit(): boolean {
    if (this.target !== undefined) fsyncSync(this.fd)
    this.close()
    if (this.target === undefined) return false
    renameSync(this.path, this.target)
    syncDirectory(dirname(this.target))
    return true
  }

  /** Discards the new file, and leaves any existing file unchanged. */
  abort(): void {
    this.close()
    if (this.target !== undefined) rmSync(this.path, { force: true })
  }

  private close(): void {
    if (this.isOpen && this.fd !== STANDARD_OUTPUT) closeSync(this.fd)
    this.isOpen = false
  }
}
const PIPE_RETRY_MS = 5

/** The format version in the first line of a backup. A file with any other version is rejected. */
export const BACKUP_VERSION = 1
export const encodeHeader = (header: BackupHeader): string =>
  `${JSON.stringify({ format: BACKUP_VERSION, ...header })}\n`

const READ_BYTES = 1_048_576
/** The size of the checksum: 64 hexadecimal digits and a newline. */
const SEAL_BYTES = 65
const CORRUPT_MESSAGE = "the file is corrupt or is not a backup; use a different backup"

/**
 * Streams the contents of a file that ends with the checksum from
 * {@link AtomicFileWriter.appendChecksum}.
 * @throws Error after the last chunk if the checksum does not match
 */
function* readChecksummed(file: string): Generator<Uint8Array, void> {
  const fd = openSync(file, "r")
  try {
    const digest = createHash("sha256")
    // Hold back the last bytes of each read, because they may turn out to be the checksum.
    let rest: Uint8Array = NO_BYTES
    for (;;) {
      const bytes = new Uint8Array(rest.length + READ_BYTES)
      bytes.set(rest)
      const read = readSync(fd, bytes, rest.length, READ_BYTES, null)
      if (read === 0) break
      const end = Math.max(0, rest.length + read - SEAL_BYTES)
      rest = bytes.slice(end, rest.length + read)
      if (end === 0) continue
      digest.update(bytes.subarray(0, end))
      yield bytes.subarray(0, end)
    }
    if (Buffer.from(rest).toString("latin1") !== `${digest.digest("hex")}\n`)
      throw new Error(CORRUPT_MESSAGE)
  } finally {
    closeSync(fd)
  }
}

/** A backup whose checksum is correct. */
export interface OpenedBackup {
  readonly header: BackupHeader
  /** Streams the snapshot. It throws after the last chunk if the file has become corrupt. */
  readonly readState: () => Generator<Uint8Array, void>
}

/**
 * Verifies a backup, and reads its header. The checksum comes first, because a corrupt length in
 * the snapshot could make its reader buffer the whole file.
 * @throws Error if the file is corrupt, is not a backup or has an unsupported format version
 */
export const openBackup = (file: string): OpenedBackup => {
  if (!statSync(file).isFile()) throw new Error("expected a regular file")
  let first: Uint8Array | undefined
  for (const piece of readChecksummed(file)) first ??= piece
  const headerBytes = (first ?? NO_BYTES).indexOf(LINE_END) + 1
  const line = new TextDecoder().decode(first?.subarray(0, headerBytes))
  const { format, ...header } = tryOrUndefined(() => JSON.parse(line)) ?? {}
  if (format === undefined) throw new Error(CORRUPT_MESSAGE)
  const hint = "use the version of Quorate that wrote it"
  if (format !== BACKUP_VERSION)
    throw new Error(
      `unsupported backup format version ${format} (expected ${BACKUP_VERSION}); ${hint}`
    )
  if (!isExactly(BackupHeader)(header)) throw new Error(`unknown backup header; ${hint}`)
  function* readState(): Generator<Uint8Array, void> {
    let skippedBytes = headerBytes
    for (const piece of readChecksummed(file)) {
      yield piece.subarray(skippedBytes)
      skippedBytes = 0
    }
  }
  return { header, readState }
}
const LINE_END = 10
