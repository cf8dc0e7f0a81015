/** The disk of a durable node: a folder that this process has locked. */
import * as fs from "node:fs"
import { dirname, join, resolve } from "node:path"
import { assert } from "../../base/assert.ts"
import { bytesIn } from "../../base/bytes.ts"
import type { Disk, DiskFailure } from "../../base/ports.ts"
import { type StoreInvalid, storeAbsent, storeMissing } from "../../replica/wal/wal.ts"
import { isLock, lockFolder } from "./directoryLock.ts"
import { systemErrorCode, systemErrorRemedy, systemErrorText } from "./systemError.ts"

type Done = (failure: DiskFailure | undefined) => void

/** An open file. `size`: its durable bytes. */
interface Handle {
  readonly name: string
  readonly fd: number
  size: number
}

export interface FileDiskOptions {
  readonly folder: string
  /** Creates the directory and its parents if they are missing. */
  readonly init: boolean
  /** Nothing waits for a disk, so the main thread writes by itself. Default: what is the case. */
  readonly inMemory?: boolean
}

/**
 * Opens the folder and locks it until `close`. Returns a text for the operator if the folder cannot
 * be used.
 */
export const openFileDisk = (options: FileDiskOptions): FileDisk | StoreInvalid => {
  const folder = resolve(options.folder)
  try {
    const stat = fs.statSync(folder, { throwIfNoEntry: false })
    if (stat === undefined) {
      if (!options.init) return storeMissing(folder)
      makeFolder(folder)
    } else if (!stat.isDirectory()) return notAFolder(folder)
    // Nothing changes in a folder that is not ours.
    const absent = storeAbsent(folder, namesIn(folder), options.init)
    if (absent !== undefined) return absent
    const lock = lockFolder(folder)
    if (typeof lock !== "function") return lock
    if (stat !== undefined) closeToOthers(folder, stat)
    return new FileDisk(folder, lock, options.inMemory ?? fs.statfsSync(folder).type === TMPFS)
  } catch (thrown) {
    if (systemErrorCode(thrown) === "ENOTDIR") return notAFolder(folder)
    return { where: folder, what: systemErrorText(thrown), remedy: systemErrorRemedy(thrown) }
  }
}

/** Opens a directory without locking it, and creates the directory if it is missing. */
export const openDirectory = (path: string): Disk => {
  if (!fs.existsSync(path)) makeFolder(path)
  return new FileDisk(path, () => {}, false)
}

/** The files hold all that users have stored. */
const PRIVATE_FILE = 0o600

/**
 * Takes away what a folder lets every user of the machine do, as after a copy of it was put back.
 * Its group keeps its access: Kubernetes gives volumes to a group.
 */
const closeToOthers = (folder: string, { mode }: fs.Stats): void => {
  if (process.platform === "win32" || (mode & 0o007) === 0) return
  try {
    fs.chmodSync(folder, mode & 0o7770)
  } catch {
    // The place where a disk is mounted often belongs to root. New files are private all the same.
  }
}

/** The type of a file system in memory (Linux, statfs(2)). */
const TMPFS = 0x01021994

const notAFolder = (folder: string): StoreInvalid => ({
  where: folder,
  what: "a file stands where the data folder should be",
  remedy: "name a folder, or move the file away"
})

export class FileDisk implements Disk {
  readonly where: string
  private readonly unlock: () => void
  private readonly inMemory: boolean
  /** The file of the latest `append`. */
  private handle: Handle | undefined
  private writing = false
  private closed = false
  private readonly freed: Array<() => void> = []

  /** Use {@link openFileDisk}. */
  constructor(folder: string, release: () => void, inMemory: boolean) {
    this.where = folder
    this.unlock = release
    this.inMemory = inMemory
  }

  list(): ReadonlyArray<string> {
    return this.withSystemErrors(() => namesIn(this.where))
  }

  read(name: string): Uint8Array {
    const buffer = this.withSystemErrors(() => fs.readFileSync(join(this.where, name)))
    return new Uint8Array(buffer.buffer, buffer.byteOffset, buffer.length)
  }

  readInto(name: string, from: number, into: Uint8Array): number {
    return this.withSystemErrors(() => {
      const fd = fs.openSync(join(this.where, name), "r")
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
    fs.open(join(this.where, name), "r", (unopened, fd) => {
      if (unopened !== null) return done(diskError(unopened))
      fs.read(fd, into, 0, into.length, from, (unread, length) =>
        fs.close(fd, () => done(unread === null ? length : diskError(unread)))
      )
    })
  }

  sync(name: string): void {
    this.changeDurably(name, () => {})
  }

  create(name: string, bytes: Uint8Array): void {
    this.withSystemErrors(() => {
      const path = join(this.where, name)
      const making = `${path}.making`
      const fd = fs.openSync(making, "w", PRIVATE_FILE)
      try {
        fs.writeFileSync(fd, bytes)
        fs.fsyncSync(fd)
      } finally {
        fs.closeSync(fd)
      }
      fs.renameSync(making, path)
      syncFolder(this.where)
    })
  }

  truncate(name: string, length: number): void {
    this.changeDurably(name, (fd) => {
      if (length > fs.fstatSync(fd).size) throw new Error(`${name} became shorter meanwhile`)
      fs.ftruncateSync(fd, length)
    })
  }

  /** Opens an existing file for `change`, then syncs the file and the directory. */
  private changeDurably(name: string, change: (fd: number) => void): void {
    this.withSystemErrors(() => {
      const fd = fs.openSync(join(this.where, name), "r+")
      try {
        change(fd)
        fs.fsyncSync(fd)
      } finally {
        fs.closeSync(fd)
      }
      syncFolder(this.where)
    })
  }

  append(name: string, chunks: ReadonlyArray<Uint8Array>, done: Done): void {
    assert(!this.writing, "one write is under way at a time")
    if (this.closed) {
      setImmediate(done, `${this.where} is closed`)
      return
    }
    this.writing = true
    const ended: Done = (failure) => {
      this.writing = false
      if (this.closed) this.free()
      done(failure === undefined ? undefined : `${join(this.where, name)}: ${failure}`)
    }
    const write = this.inMemory ? writeHere : writeAndSync
    if (this.handle?.name === name) write(this.handle, chunks, ended)
    else this.openThen(name, ended, (handle) => write(handle, chunks, ended))
  }

  remove(name: string, done: Done): void {
    fs.unlink(join(this.where, name), (failure) => {
      const ended = (unsynced: NodeJS.ErrnoException | null): void =>
        done(
          unsynced === null ? undefined : `${join(this.where, name)}: ${systemErrorText(unsynced)}`
        )
      if (failure !== null && failure.code !== "ENOENT") return ended(failure)
      syncFolderSoon(this.where, ended)
    })
  }

  folder(name: string): FileDisk {
    const path = join(this.where, name)
    return this.withSystemErrors(() => {
      if (fs.statSync(path, { throwIfNoEntry: false }) === undefined) makeFolder(path)
      // The lock of this folder covers the new one.
      return new FileDisk(path, () => {}, this.inMemory)
    })
  }

  removeFolder(name: string, done: Done): void {
    const path = join(this.where, name)
    fs.rm(path, { recursive: true, force: true }, (failure) => {
      if (failure !== null) return done(`${path}: ${systemErrorText(failure)}`)
      syncFolderSoon(this.where, (unsynced) =>
        done(unsynced === null ? undefined : `${path}: ${systemErrorText(unsynced)}`)
      )
    })
  }

  moveInto(folder: string, names: ReadonlyArray<string>): void {
    const into = join(this.where, folder)
    this.withSystemErrors(() => {
      for (const name of names) {
        let target = join(into, name)
        while (fs.existsSync(target)) target += ".later"
        fs.renameSync(join(this.where, name), target)
      }
      syncFolder(into)
      syncFolder(this.where)
    })
  }

  /**
   * Unlocks the folder, after a write that is under way has ended and called back.
   * @param freed called after that: now another process can open the folder
   */
  close(freed = () => {}): void {
    if (this.writing) this.freed.push(freed)
    if (!this.closed && !this.writing) this.free()
    this.closed = true
    if (!this.writing) freed()
  }

  private free(): void {
    if (this.handle !== undefined) fs.closeSync(this.handle.fd)
    this.handle = undefined
    this.unlock()
    for (const freed of this.freed) freed()
  }

  /** Opens a segment. Syncs the folder before the first write, so that a crash keeps the name. */
  private openThen(name: string, ended: Done, opened: (handle: Handle) => void): void {
    const before = this.handle
    this.handle = undefined
    if (before !== undefined) fs.close(before.fd, () => {})
    fs.open(join(this.where, name), APPEND_DURABLY, PRIVATE_FILE, (unopened, fd) => {
      if (unopened !== null) return ended(systemErrorText(unopened))
      const failed = (failure: unknown): void => {
        fs.close(fd, () => {})
        ended(systemErrorText(failure))
      }
      fs.fstat(fd, (unread, stat) => {
        if (unread !== null) return failed(unread)
        syncFolderSoon(this.where, (unsynced) => {
          if (unsynced !== null) return failed(unsynced)
          this.handle = { name, fd, size: stat.size }
          opened(this.handle)
        })
      })
    })
  }

  /** Runs `work`. @throws Error with text and remedy for the operator, not the system's error */
  private withSystemErrors<A>(work: () => A): A {
    try {
      return work()
    } catch (thrown) {
      throw diskError(thrown)
    }
  }
}

/** Converts a system error into the Error that {@link Disk.read} describes. */
const diskError = (thrown: unknown): Error =>
  Object.assign(new Error(systemErrorText(thrown)), {
    remedy: systemErrorRemedy(thrown),
    dataLoss: ["EIO", "ENOENT"].includes(systemErrorCode(thrown))
  })

const namesIn = (folder: string): ReadonlyArray<string> =>
  fs
    .readdirSync(folder)
    .filter((name) => !isLock(name))
    .sort()

/**
 * With `O_DSYNC` a write is durable when it ends, as if `fdatasync` came after it: one trip to the
 * thread pool instead of two. On other systems the flag may promise less than `fdatasync`.
 */
const DSYNC = process.platform === "linux" ? fs.constants.O_DSYNC : 0
const APPEND_DURABLY = fs.constants.O_APPEND | fs.constants.O_CREAT | fs.constants.O_WRONLY | DSYNC

/** The kernel may still show bytes that it could not store. The next start must not read them. */
const undo = ({ fd, size }: Handle, failure: unknown): string => {
  try {
    fs.ftruncateSync(fd, size)
  } catch {}
  return systemErrorText(failure)
}

const writeHere = (handle: Handle, chunks: ReadonlyArray<Uint8Array>, ended: Done): void => {
  let failure: string | undefined
  try {
    for (let left = chunks; left.length > 0; ) {
      const written = fs.writevSync(handle.fd, left)
      left = without(left, written)
      if (written === 0 && left.length > 0) throw new Error("the disk takes no bytes")
    }
    handle.size += bytesIn(chunks)
  } catch (thrown) {
    failure = undo(handle, thrown)
  }
  ended(failure)
}

const writeAndSync = (handle: Handle, chunks: ReadonlyArray<Uint8Array>, ended: Done): void => {
  const failed = (failure: unknown): void => ended(undo(handle, failure))
  const bytes = bytesIn(chunks)
  const write = (left: ReadonlyArray<Uint8Array>, leftBytes: number): void =>
    fs.writev(handle.fd, left, (failure, written) => {
      if (failure !== null) return failed(failure)
      if (written === 0) return failed(new Error("the disk takes no bytes"))
      if (written < leftBytes) return write(without(left, written), leftBytes - written)
      const synced = (unsynced: NodeJS.ErrnoException | null): void => {
        if (unsynced !== null) return failed(unsynced)
        handle.size += bytes
        ended(undefined)
      }
      if (DSYNC === 0) fs.fdatasync(handle.fd, synced)
      else synced(null)
    })
  write(chunks, bytes)
}

/** Returns `chunks` without their first `written` bytes. */
const without = (chunks: ReadonlyArray<Uint8Array>, written: number): Array<Uint8Array> => {
  const left: Array<Uint8Array> = []
  for (const chunk of chunks) {
    if (written < chunk.length) left.push(chunk.subarray(written))
    written = Math.max(0, written - chunk.length)
  }
  return left
}

export const syncFolder = (folder: string): void => {
  if (process.platform === "win32") return // Windows cannot sync folders; NTFS journals names.
  const fd = fs.openSync(folder, "r")
  try {
    fs.fsyncSync(fd)
  } finally {
    fs.closeSync(fd)
  }
}

/** {@link syncFolder} off the main thread. */
const syncFolderSoon = (folder: string, ended: fs.NoParamCallback): void => {
  if (process.platform === "win32") return ended(null)
  fs.open(folder, "r", (unopened, fd) => {
    if (unopened !== null) return ended(unopened)
    fs.fsync(fd, (failure) => fs.close(fd, () => ended(failure)))
  })
}

/** Durably creates a directory and its missing parents, accessible only to the current user. */
export const makeFolder = (folder: string): void => {
  const parent = dirname(folder)
  // The `recursive` option would not sync the parents, and never returns for a path below /proc.
  if (parent !== folder && !fs.existsSync(parent)) makeFolder(parent)
  try {
    fs.mkdirSync(folder, { mode: 0o700 })
  } catch (thrown) {
    // Nodes that start together on one machine race to create the parents that they share.
    if (systemErrorCode(thrown) !== "EEXIST" || !fs.statSync(folder).isDirectory()) throw thrown
  }
  syncFolder(parent)
}
