/**
 * Reads and writes backup files. A backup contains a group's application state and cached replies
 * as of one index in its replicated log. `quorate recover` creates a new group from a backup.
 *
 * A file consists of a one-line JSON header, the snapshot, and a SHA-256 checksum of both. Files
 * can be streamed in either direction, so memory use need not depend on the size of the state.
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
import { concatBytes, NO_BYTES } from "../base/bytes.ts"
import type { SavedState } from "../server/membership/recovery.ts"
import { syncDirectory } from "./files/fileDisk.ts"
import { getSystemErrorCode } from "./files/systemError.ts"

export type { SavedState } from "../server/membership/recovery.ts"

const STANDARD_OUTPUT = 1

/**
 * Streams data to a file that only its owner can read. An existing file is replaced atomically,
 * once the new file is durable. Symbolic links are followed, and a pipe or a device is written to
 * directly instead of being replaced.
 */
export class AtomicFileWriter {
  private readonly fd: number
  /** The file to replace on commit. Absent for a pipe or a device. */
  readonly target: string | undefined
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
    for (let left = bytes; left.length > 0; ) {
      try {
        left = left.subarray(writeSync(this.fd, left))
      } catch (error) {
        // EAGAIN means that a pipe is full, so wait for its reader.
        if (getSystemErrorCode(error) !== "EAGAIN") throw error
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, PIPE_RETRY_MS)
      }
    }
  }

  /** Appends the checksum of everything written so far, which {@link readChecksummed} verifies. */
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

/**
 * Atomically writes `parts` to a file, followed by their checksum.
 * @returns the result of {@link AtomicFileWriter.commit}
 */
export const writeFile = (file: string, parts: Iterable<string | Uint8Array>): boolean => {
  const writer = new AtomicFileWriter(file)
  try {
    for (const part of parts) writer.write(part)
    writer.appendChecksum()
    return writer.commit()
  } catch (error) {
    writer.abort()
    throw error
  }
}

/**
 * Writes a backup from a snapshot that arrives in chunks. If the snapshot or the write fails, an
 * existing file is unchanged, and a pipe receives no checksum.
 * @returns the result of {@link AtomicFileWriter.commit}
 */
export const writeStream = async (
  file: string,
  header: object,
  state: AsyncIterable<Uint8Array> | Iterable<Uint8Array>
): Promise<boolean> => {
  const writer = new AtomicFileWriter(file)
  try {
    writer.write(encodeHeader(header))
    for await (const piece of state) writer.write(piece)
    writer.appendChecksum()
    return writer.commit()
  } catch (error) {
    writer.abort()
    throw error
  }
}
/** The format version in the first line of a backup. A file with any other version is rejected. */
const FORMAT_VERSION = 1
export const encodeHeader = (header: object): string =>
  `${JSON.stringify({ format: FORMAT_VERSION, ...header })}\n`

const READ_BYTES = 1_048_576
/** The size of the checksum: 64 hexadecimal digits and a newline. */
const SEAL_BYTES = 65
const CORRUPT_MESSAGE = "the file is corrupt or is not a backup; use a different backup"

/**
 * Streams the contents of a file that ends with the checksum from
 * {@link AtomicFileWriter.appendChecksum}.
 * @throws Error after the last chunk if the checksum does not match
 */
export function* readChecksummed(file: string): Generator<Uint8Array, void> {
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

/** A backup's header, and its snapshot as a stream that can be consumed once. */
export interface OpenedBackup<A> {
  readonly header: A
  /** The snapshot's chunks. Iteration throws after the last chunk if the file is corrupt. */
  readonly state: Generator<Uint8Array, void>
}

/**
 * Reads a backup's header, and leaves the snapshot to be streamed.
 * @throws Error if the file is not a backup or has an unsupported format version
 */
export const open = <A = SavedState>(file: string): OpenedBackup<A> => {
  const pieces = readChecksummed(file)
  let first: Uint8Array = NO_BYTES
  let end = -1
  while (end < 0) {
    const { done, value } = pieces.next()
    if (done === true) throw new Error(CORRUPT_MESSAGE)
    first = concatBytes(first, value)
    end = first.indexOf(LINE_END)
  }
  const { format, ...header } = parseHeader(first.subarray(0, end)) ?? {}
  if (format !== FORMAT_VERSION) {
    pieces.return()
    if (format === undefined) throw new Error(CORRUPT_MESSAGE)
    const hint = "use the version of Quorate that wrote it"
    throw new Error(
      `unsupported backup format version ${format} (expected ${FORMAT_VERSION}); ${hint}`
    )
  }
  function* state(): Generator<Uint8Array, void> {
    yield first.subarray(end + 1)
    yield* pieces
  }
  return { header, state: state() }
}
const LINE_END = 10

const parseHeader = (line: Uint8Array) => {
  try {
    return JSON.parse(Buffer.from(line).toString())
  } catch {
    return undefined
  }
}

/**
 * Passes an opened backup to `use`. Corruption can make `use` throw any error, so in that case the
 * rest of the file is read, and a wrong checksum is reported instead.
 */
export const consume = <A>(file: string, use: (backup: OpenedBackup<SavedState>) => A): A => {
  const backup = open(file)
  try {
    return use(backup)
  } catch (error) {
    for (const _ of backup.state);
    throw error
  }
}
