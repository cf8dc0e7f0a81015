/**
 * Implements the `Disk` port on a locked directory, which holds a node's WAL.
 *
 * Invariants:
 * - An operation completes only when its effect is durable. Operations that create, rename or
 *   remove a file therefore also sync the directory.
 * - `create` is atomic, because it writes a temporary file and then renames it.
 * - At most one append is in flight. After a failed append, the file is truncated to its last
 *   durable size if possible.
 * - Preallocated space is durable before an append overwrites it, so only filler can follow a torn
 *   append. It is durably removed before an append to another file.
 * - The lock is not released while an append is in flight.
 */
import * as fs from "node:fs"
import { dirname, join, resolve } from "node:path"
import { assert } from "../../base/assert.ts"
import { sumLengths } from "../../base/bytes.ts"
import type { Disk, DiskFailure } from "../../base/ports.ts"
import { FILLER } from "../../server/wal/format.ts"
import { checkDataDir, describeMissingStore, type StorageProblem } from "../../server/wal/wal.ts"
import { isProcessFile, lockDirectory } from "./directoryLock.ts"
import { formatSystemError, getSystemErrorCode, getSystemErrorHint } from "./systemError.ts"

type DiskCallback = (failure: DiskFailure | undefined) => void

/** A file that is open for appending. */
interface Handle {
  readonly name: string
  readonly fd: number
  /** The number of durable bytes that have been appended. */
  size: number
  /** The offset at which the preallocated space ends. There is none unless it exceeds `size`. */
  allocated: number
}

export interface FileDiskOptions {
  readonly directory: string
  /** Creates the directory and its parents if they are missing. */
  readonly init: boolean
  /** Whether writes never block and can run on the main thread. By default, true on tmpfs. */
  readonly inMemory?: boolean
}

/**
 * Opens a data directory and locks it until `close` is called. If the directory is unusable,
 * returns a description of the problem for the operator.
 */
export const openFileDisk = (options: FileDiskOptions): FileDisk | StorageProblem => {
  const folder = resolve(options.directory)
  try {
    const stat = fs.statSync(folder, { throwIfNoEntry: false })
    if (stat === undefined) {
      if (!options.init) return describeMissingStore(folder)
      createDirectory(folder)
    } else if (!stat.isDirectory()) return makeNotDirectoryError(folder)
    // Check before locking, so that an unrelated directory is left untouched.
    const problem = checkDataDir(folder, listFiles(folder), options.init)
    if (problem !== undefined) return problem
    const lock = lockDirectory(folder)
    if (typeof lock !== "function") return lock
    if (stat !== undefined) revokeWorldAccess(folder, stat)
    return new FileDisk(folder, lock, options.inMemory ?? fs.statfsSync(folder).type === TMPFS)
  } catch (thrown) {
    if (getSystemErrorCode(thrown) === "ENOTDIR") return makeNotDirectoryError(folder)
    return { location: folder, reason: formatSystemError(thrown), hint: getSystemErrorHint(thrown) }
  }
}

/** Opens a directory without locking it, and creates the directory if it is missing. */
export const openDirectory = (path: string): Disk => {
  if (!fs.existsSync(path)) createDirectory(path)
  return new FileDisk(path, () => {}, false)
}

/** Only the owner may access the files, because they contain all of the application's data. */
const PRIVATE_FILE_MODE = 0o600

/**
 * Removes a directory's world permissions, which it may have after being restored from a copy.
 * Group permissions are kept, because Kubernetes grants access to volumes through a group.
 */
const revokeWorldAccess = (folder: string, { mode }: fs.Stats): void => {
  if (process.platform === "win32" || (mode & 0o007) === 0) return
  try {
    fs.chmodSync(folder, mode & 0o7770)
  } catch {
    // A mount point often belongs to root. New files are private regardless.
  }
}

/** The magic number of tmpfs, the in-memory file system of Linux; see statfs(2). */
const TMPFS = 0x01021994

const makeNotDirectoryError = (folder: string): StorageProblem => ({
  location: folder,
  reason: "the data directory path is not a directory",
  hint: "use a different path, or move the file"
})

export class FileDisk implements Disk {
  readonly path: string
  private readonly unlock: () => void
  private readonly inMemory: boolean
  /** The file of the latest `append`. */
  private handle: Handle | undefined
  /** The directory whose lock also covers this one. */
  private readonly parent: FileDisk | undefined
  private writing = false
  /** The number of writes in flight in this directory and its subdirectories. */
  private writes = 0
  private closed = false
  private readonly releaseCallbacks: Array<() => void> = []

  /** Use {@link openFileDisk}. */
  constructor(folder: string, release: () => void, inMemory: boolean, parent?: FileDisk) {
    this.path = folder
    this.unlock = release
    this.inMemory = inMemory
    this.parent = parent
  }

  list(): ReadonlyArray<string> {
    return this.withSystemErrors(() => listFiles(this.path))
  }

  read(name: string): Uint8Array {
    const buffer = this.withSystemErrors(() => fs.readFileSync(join(this.path, name)))
    return new Uint8Array(buffer.buffer, buffer.byteOffset, buffer.length)
  }

  readInto(name: string, from: number, into: Uint8Array): number {
    return this.withSystemErrors(() => {
      const fd = fs.openSync(join(this.path, name), "r")
      try {
        let length = 0
        for (let read = -1; read !== 0 && length < into.length; length += read)
          read = fs.readSync(fd, into, length, into.length - length, from + length)
        return length
      } finally {
        fs.closeSync(fd)
      }
    })
  }

  readAsync(
    name: string,
    from: number,
    into: Uint8Array,
    done: (result: number | Error) => void
  ): void {
    fs.open(join(this.path, name), "r", (openError, fd) => {
      if (openError !== null) return done(toDiskError(openError))
      fs.read(fd, into, 0, into.length, from, (readError, length) =>
        fs.close(fd, () => done(readError === null ? length : toDiskError(readError)))
      )
    })
  }

  sync(name: string): void {
    this.changeDurably(name, () => {})
  }

  create(name: string, bytes: Uint8Array): void {
    this.withSystemErrors(() => {
      const path = join(this.path, name)
      const temporary = `${path}.tmp`
      const fd = fs.openSync(temporary, "w", PRIVATE_FILE_MODE)
      try {
        fs.writeFileSync(fd, bytes)
        fs.fsyncSync(fd)
      } finally {
        fs.closeSync(fd)
      }
      fs.renameSync(temporary, path)
      syncDirectory(this.path)
    })
  }

  truncate(name: string, length: number): void {
    this.changeDurably(name, (fd) => {
      if (length > fs.fstatSync(fd).size)
        throw new Error(`failed to truncate ${name}: the file is shorter than expected`)
      fs.ftruncateSync(fd, length)
      if (this.handle?.name === name) this.handle = { ...this.handle, size: length, allocated: 0 }
    })
  }

  /** Opens an existing file for `change`, then syncs the file and the directory. */
  private changeDurably(name: string, change: (fd: number) => void): void {
    this.withSystemErrors(() => {
      const fd = fs.openSync(join(this.path, name), "r+")
      try {
        change(fd)
        fs.fsyncSync(fd)
      } finally {
        fs.closeSync(fd)
      }
      syncDirectory(this.path)
    })
  }

  append(name: string, chunks: ReadonlyArray<Uint8Array>, done: DiskCallback): void {
    assert(!this.writing, "at most one write may be in flight")
    if (this.isClosed) {
      setImmediate(done, `${this.path} is closed`)
      return
    }
    this.writing = true
    this.countWrites(1)
    const finish: DiskCallback = (failure) => {
      this.writing = false
      this.countWrites(-1)
      done(failure === undefined ? undefined : `${join(this.path, name)}: ${failure}`)
    }
    const write = this.inMemory ? writeBlocking : writeAndSync
    if (this.handle?.name === name) write(this.handle, chunks, finish)
    else this.openSegment(name, finish, (handle) => write(handle, chunks, finish))
  }

  remove(name: string, done: DiskCallback): void {
    fs.unlink(join(this.path, name), (failure) => {
      const ended = (error: NodeJS.ErrnoException | null): void =>
        done(error === null ? undefined : `${join(this.path, name)}: ${formatSystemError(error)}`)
      if (failure !== null && failure.code !== "ENOENT") return ended(failure)
      syncDirectoryAsync(this.path, ended)
    })
  }

  openDirectory(name: string): FileDisk {
    const path = join(this.path, name)
    return this.withSystemErrors(() => {
      if (fs.statSync(path, { throwIfNoEntry: false }) === undefined) createDirectory(path)
      return new FileDisk(path, () => {}, this.inMemory, this)
    })
  }

  removeDirectory(name: string, done: DiskCallback): void {
    const path = join(this.path, name)
    fs.rm(path, { recursive: true, force: true }, (failure) => {
      if (failure !== null) return done(`${path}: ${formatSystemError(failure)}`)
      syncDirectoryAsync(this.path, (syncError) =>
        done(syncError === null ? undefined : `${path}: ${formatSystemError(syncError)}`)
      )
    })
  }

  moveInto(folder: string, names: ReadonlyArray<string>): void {
    const into = join(this.path, folder)
    this.withSystemErrors(() => {
      for (const name of names) {
        let target = join(into, name)
        while (fs.existsSync(target)) target += ".later"
        fs.renameSync(join(this.path, name), target)
      }
      syncDirectory(into)
      syncDirectory(this.path)
    })
  }

  /**
   * Unlocks the directory once all writes in flight have completed, also those in subdirectories.
   * @param onReleased called when another process can open the directory
   */
  close(onReleased = () => {}): void {
    const isIdle = this.writes === 0
    if (!isIdle) this.releaseCallbacks.push(onReleased)
    if (!this.closed && isIdle) this.release()
    this.closed = true
    if (isIdle) onReleased()
  }

  private get isClosed(): boolean {
    return this.closed || this.parent?.isClosed === true
  }

  private countWrites(change: number): void {
    this.writes += change
    if (this.closed && this.writes === 0) this.release()
    this.parent?.countWrites(change)
  }

  private release(): void {
    if (this.handle !== undefined) fs.closeSync(this.handle.fd)
    this.handle = undefined
    this.unlock()
    for (const onReleased of this.releaseCallbacks) onReleased()
  }

  /** Opens a WAL segment, and syncs the directory so that the file's entry survives a crash. */
  private openSegment(
    name: string,
    onError: DiskCallback,
    onOpened: (handle: Handle) => void
  ): void {
    const previous = this.handle
    this.handle = undefined
    if (previous !== undefined)
      return closeSegment(previous, (failure) =>
        failure === null
          ? this.openSegment(name, onError, onOpened)
          : onError(formatSystemError(failure))
      )
    fs.open(join(this.path, name), WRITE_DURABLY, PRIVATE_FILE_MODE, (openError, fd) => {
      if (openError !== null) return onError(formatSystemError(openError))
      const failed = (failure: unknown): void => {
        fs.close(fd, () => {})
        onError(formatSystemError(failure))
      }
      fs.fstat(fd, (statError, stat) => {
        if (statError !== null) return failed(statError)
        syncDirectoryAsync(this.path, (syncError) => {
          if (syncError !== null) return failed(syncError)
          this.handle = { name, fd, size: stat.size, allocated: 0 }
          onOpened(this.handle)
        })
      })
    })
  }

  /** Runs `work`, and rethrows a system error with a message and a hint for the operator. */
  private withSystemErrors<A>(work: () => A): A {
    try {
      return work()
    } catch (thrown) {
      throw toDiskError(thrown)
    }
  }
}

/** Converts a system error into the Error that {@link Disk.read} describes. */
const toDiskError = (thrown: unknown): Error =>
  Object.assign(new Error(formatSystemError(thrown)), {
    hint: getSystemErrorHint(thrown),
    dataLoss: ["EIO", "ENOENT"].includes(getSystemErrorCode(thrown))
  })

const listFiles = (folder: string): ReadonlyArray<string> =>
  fs
    .readdirSync(folder)
    .filter((name) => !isProcessFile(name))
    .sort()

/**
 * On Linux, `O_DSYNC` is equivalent to calling `fdatasync` after each write, and needs one trip to
 * the thread pool instead of two. On other systems, the flag may give a weaker guarantee.
 */
const DSYNC = process.platform === "linux" ? fs.constants.O_DSYNC : 0
const WRITE_DURABLY = fs.constants.O_CREAT | fs.constants.O_WRONLY | DSYNC

/**
 * Truncates the file after a failed write. The page cache may still hold bytes that never reached
 * the disk, and a restarted node must not mistake them for durable records.
 */
const rollBackWrite = (handle: Handle, failure: unknown): string => {
  handle.allocated = 0
  try {
    fs.ftruncateSync(handle.fd, handle.size)
  } catch {}
  return formatSystemError(failure)
}

const closeSegment = ({ fd, size, allocated }: Handle, done: fs.NoParamCallback): void => {
  const close: fs.NoParamCallback = (failure) => fs.close(fd, () => done(failure))
  if (allocated <= size) close(null)
  else fs.ftruncate(fd, size, (failure) => (failure ? close(failure) : fs.fsync(fd, close)))
}

const writeBlocking = (
  handle: Handle,
  chunks: ReadonlyArray<Uint8Array>,
  done: DiskCallback
): void => {
  let failure: string | undefined
  try {
    let at = handle.size
    for (let left = chunks; left.length > 0;) {
      const written = fs.writevSync(handle.fd, left, at)
      at += written
      left = skipBytes(left, written)
      if (written === 0 && left.length > 0) throw new Error("the disk accepted 0 bytes of a write")
    }
    handle.size = at
  } catch (thrown) {
    failure = rollBackWrite(handle, thrown)
  }
  done(failure)
}

/** Preallocation doubles a file until it is this large, so that short logs stay small. */
const PREALLOCATED_BYTES_MAX = 262_144
/** Preallocated space is written twice, which pays off only if it holds this many appends. */
const PREALLOCATED_APPENDS_MIN = 16
let filler: Uint8Array | undefined

/** Syncing a write that extends a file must also update the inode, so small appends preallocate. */
const writeAndSync = (
  handle: Handle,
  chunks: ReadonlyArray<Uint8Array>,
  done: DiskCallback
): void => {
  const { size, allocated } = handle
  const bytes = sumLengths(chunks)
  const space = Math.min(size, PREALLOCATED_BYTES_MAX)
  if (size + bytes <= allocated || space < PREALLOCATED_APPENDS_MIN * bytes)
    return writeAt(handle, size, chunks, (failure) => {
      if (failure === undefined) handle.size += bytes
      done(failure)
    })
  filler ??= new Uint8Array(PREALLOCATED_BYTES_MAX).fill(FILLER)
  writeAt(handle, size, [filler.subarray(0, space)], (failure) => {
    if (failure !== undefined) return done(failure)
    handle.allocated = size + space
    writeAndSync(handle, chunks, done)
  })
}

const writeAt = (
  handle: Handle,
  at: number,
  chunks: ReadonlyArray<Uint8Array>,
  done: DiskCallback
): void => {
  const finish = (failure: Error | null) =>
    done(failure === null ? undefined : rollBackWrite(handle, failure))
  fs.writev(handle.fd, chunks, at, (failure, written) => {
    if (failure !== null) return finish(failure)
    if (written === 0) return finish(new Error("the disk accepted 0 bytes of a write"))
    if (written < sumLengths(chunks))
      writeAt(handle, at + written, skipBytes(chunks, written), done)
    else if (DSYNC === 0) fs.fdatasync(handle.fd, finish)
    else finish(null)
  })
}

/** Returns `chunks` without their first `written` bytes. */
const skipBytes = (chunks: ReadonlyArray<Uint8Array>, written: number): Array<Uint8Array> => {
  const left: Array<Uint8Array> = []
  for (const chunk of chunks) {
    if (written < chunk.length) left.push(chunk.subarray(written))
    written = Math.max(0, written - chunk.length)
  }
  return left
}

export const syncDirectory = (folder: string): void => {
  if (process.platform === "win32") return // Windows cannot do this, but NTFS journals metadata.
  const fd = fs.openSync(folder, "r")
  try {
    fs.fsyncSync(fd)
  } finally {
    fs.closeSync(fd)
  }
}

/** Performs {@link syncDirectory} on the thread pool. */
const syncDirectoryAsync = (folder: string, done: fs.NoParamCallback): void => {
  if (process.platform === "win32") return done(null)
  fs.open(folder, "r", (openError, fd) => {
    if (openError !== null) return done(openError)
    fs.fsync(fd, (failure) => fs.close(fd, () => done(failure)))
  })
}

/** Durably creates a directory and its missing parents, accessible only to the current user. */
export const createDirectory = (folder: string): void => {
  const parent = dirname(folder)
  // The `recursive` option would not sync the parents, and never returns for a path below /proc.
  if (parent !== folder && !fs.existsSync(parent)) createDirectory(parent)
  try {
    fs.mkdirSync(folder, { mode: 0o700 })
  } catch (thrown) {
    // Nodes that start together on one machine race to create the parents that they share.
    if (getSystemErrorCode(thrown) !== "EEXIST" || !fs.statSync(folder).isDirectory()) throw thrown
  }
  syncDirectory(parent)
}
