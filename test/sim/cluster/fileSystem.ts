/**
 * The file system of a simulated machine, which loses and tears writes in a power cut.
 *
 * Unlike the engine simulator's flat `SimDisk`, it has directories, and it distinguishes a killed
 * process, whose writes stay in the page cache, from a power cut. Each method of `Disk` performs
 * the same sequence of operations as `FileDisk`, and the power can fail between any two of them.
 *
 * Invariant: a byte whose sync has completed changes only through `corrupt` or `wipe`.
 */
import assert from "node:assert"
import type { Prng } from "../../../src/base/prng.ts"
import type { LockedDisk } from "../../../src/platform-node/hostPorts.ts"
import { parseSegmentName } from "../../../src/server/wal/format.ts"
import type { SimProcess } from "./scheduler.ts"

/** Files are immutable, so that a copy of a directory can share them. */
interface File {
  readonly bytes: Uint8Array
  /** The length of the prefix that survives a power cut. */
  readonly synced: number
  /** The offset of the last append whose sync has completed. */
  readonly lastAppendAt: number
}
type Directory = Map<string, File | Directory>

const makeSyncedFile = (bytes: Uint8Array): File => ({
  bytes,
  synced: bytes.length,
  lastAppendAt: 0
})
const EMPTY = makeSyncedFile(new Uint8Array())

/** The arrays that are followed by unused space in their buffer. */
const extensible = new WeakSet<Uint8Array>()

/**
 * Returns `bytes` followed by `chunk`, in amortized time proportional to the chunk. An array is
 * extended in place only once, because copies of a directory may append different chunks to it.
 */
const extend = (bytes: Uint8Array, chunk: Uint8Array): Uint8Array => {
  const length = bytes.length + chunk.length
  const fits = extensible.delete(bytes) && length <= bytes.buffer.byteLength
  const extended = new Uint8Array(fits ? bytes.buffer : new ArrayBuffer(2 * length), 0, length)
  if (!fits) extended.set(bytes)
  extended.set(chunk, bytes.length)
  extensible.add(extended)
  return extended
}

const copyDirectory = (directory: Directory, change: (file: File) => File): Directory =>
  new Map(
    Array.from(directory, ([name, entry]) => [
      name,
      entry instanceof Map ? copyDirectory(entry, change) : change(entry)
    ])
  )

/** Yields every entry below a directory, children before their parent. */
function* walk(parent: Directory, path = ""): Generator<[Directory, string, string]> {
  for (const [name, entry] of parent) {
    if (entry instanceof Map) yield* walk(entry, `${path}/${name}`)
    yield [parent, name, `${path}/${name}`]
  }
}

export class SimFileSystem {
  /** No sync completes before this virtual time. */
  stalledUntilMs = 0
  /** Called before every operation that changes the file system. It may cut the power. */
  beforeWrite = (): void => {}
  /** Returns true for the contents of a file that cannot be created, as if the disk were full. */
  refuses = (_bytes: Uint8Array): boolean => false
  private root: Directory = new Map()
  private readonly random: Prng
  private readonly syncMsMax: number

  constructor(random: Prng) {
    this.random = random
    this.syncMsMax = random.pick([1, 3, 20])
  }

  /**
   * Detaches the current process from the files. The simulator cannot stop a process in the middle
   * of a synchronous call, so a killed process may keep writing until that call returns. Replacing
   * the root with a copy hides those writes from the next process.
   */
  unmount(): void {
    this.root = copyDirectory(this.root, (file) => file)
  }

  cutPower(): void {
    this.root = copyDirectory(this.root, (file) => this.tear(file))
    this.stalledUntilMs = 0
  }

  wipe(): void {
    this.root = new Map()
  }

  /**
   * Flips one bit, and returns where. The last write to a log segment is exempt, because the log
   * cannot distinguish its corruption from a torn write.
   */
  corrupt(): string | undefined {
    const candidates = [...walk(this.root)].flatMap(([parent, name, path]) => {
      const file = parent.get(name)!
      if (file instanceof Map) return []
      const length = parseSegmentName(name) === undefined ? file.synced : file.lastAppendAt
      return length === 0 ? [] : [{ parent, name, path, file, length }]
    })
    if (candidates.length === 0) return undefined
    const { parent, name, path, file, length } = this.random.pick(candidates)
    const at = this.random.below(length)
    const bytes = file.bytes.with(at, file.bytes[at]! ^ (1 << this.random.below(8)))
    parent.set(name, { ...file, bytes })
    return `byte ${at} of ${path}`
  }

  /** Returns a function that opens directories for `process`, and creates missing directories. */
  mount(process: SimProcess): (path: string) => LockedDisk {
    return this.makeOpener(this.root, process, () => process.isAlive && this.beforeWrite())
  }

  /** Opens a copy of a directory, so that a check can read it without affecting the replica. */
  inspect(path: string, process: SimProcess): LockedDisk {
    const copy = copyDirectory(this.root, (file) => file)
    return this.makeOpener(copy, process, () => {})(path)
  }

  /** Like {@link mount}, for an operator's command, whose writes are synchronous. */
  mountForCommand(): (path: string) => LockedDisk {
    return this.makeOpener(this.root, undefined, () => {})
  }

  private makeOpener(root: Directory, process: SimProcess | undefined, beforeWrite: () => void) {
    const afterSync = (action: () => void): void => {
      if (process === undefined) return action()
      const stallMs = Math.max(0, this.stalledUntilMs - process.scheduler.nowMs)
      process.after(stallMs + this.random.below(1_000 * this.syncMsMax) / 1_000, action)
    }
    const refuses = (bytes: Uint8Array): boolean => this.refuses(bytes)
    const top = new SimDirectory(root, "", { beforeWrite, afterSync, refuses })
    return (path: string): LockedDisk =>
      path
        .split(/[/\\]/)
        .filter((name) => name !== "")
        .reduce((parent, name) => parent.openDirectory(name), top)
  }

  /** Applies a power cut: the unsynced bytes are lost, cut short, or partly replaced by zeros. */
  private tear(file: File): File {
    const { random } = this
    const { bytes, synced } = file
    if (synced === bytes.length) return file
    const someOffset = (from: number): number => from + random.below(bytes.length - from + 1)
    const from = someOffset(synced)
    const kept = random.pick([
      bytes.subarray(0, synced),
      bytes.subarray(0, from),
      // A segment header fits into one sector, so it cannot have a hole.
      synced === 0 ? bytes : bytes.slice().fill(0, from, someOffset(from))
    ])
    return { ...file, bytes: kept, synced: kept.length }
  }
}

interface Device {
  readonly beforeWrite: () => void
  readonly refuses: (bytes: Uint8Array) => boolean
  /** Runs `action` after the duration of a sync. */
  readonly afterSync: (action: () => void) => void
}
type Done = (failure: undefined) => void

class SimDirectory implements LockedDisk {
  readonly path: string
  private readonly entries: Directory
  private readonly device: Device
  private isWriting = false
  private released: (() => void) | undefined

  constructor(entries: Directory, path: string, device: Device) {
    this.entries = entries
    this.path = path
    this.device = device
  }

  list(): ReadonlyArray<string> {
    return [...this.entries.keys()].sort()
  }
  read(name: string): Uint8Array {
    return this.file(name).bytes.slice()
  }
  readInto(name: string, from: number, into: Uint8Array): number {
    const bytes = this.file(name).bytes.subarray(from, from + into.length)
    into.set(bytes)
    return bytes.length
  }
  readAsync(name: string, from: number, into: Uint8Array, done: (read: number | Error) => void) {
    this.device.afterSync(() =>
      done(this.entries.has(name) ? this.readInto(name, from, into) : notFoundError(name))
    )
  }

  sync(name: string): void {
    const file = this.file(name)
    this.set(name, { ...file, synced: file.bytes.length })
  }
  create(name: string, bytes: Uint8Array): void {
    if (this.device.refuses(bytes)) throw new Error("no space left on device")
    const file = makeSyncedFile(new Uint8Array(bytes))
    this.set(`${name}.tmp`, file)
    this.set(name, file)
    this.entries.delete(`${name}.tmp`)
  }
  truncate(name: string, length: number): void {
    const { bytes, lastAppendAt } = this.file(name)
    const file = makeSyncedFile(bytes.subarray(0, length))
    this.set(name, { ...file, lastAppendAt: lastAppendAt < length ? lastAppendAt : 0 })
  }

  append(name: string, chunks: ReadonlyArray<Uint8Array>, done: Done): void {
    assert(!this.isWriting, "at most one write may be in flight")
    this.isWriting = true
    const before = this.entries.has(name) ? this.file(name) : EMPTY
    this.set(name, { ...before, bytes: chunks.reduce(extend, before.bytes) })
    this.device.afterSync(() => {
      // The file may have been deleted or moved in the meantime.
      if (this.entries.has(name))
        this.set(name, {
          ...makeSyncedFile(this.file(name).bytes),
          lastAppendAt: before.bytes.length
        })
      this.isWriting = false
      this.released?.()
      done(undefined)
    })
  }

  remove(name: string, done: Done): void {
    this.device.afterSync(() => {
      this.device.beforeWrite()
      this.entries.delete(name)
      done(undefined)
    })
  }
  openDirectory(name: string): SimDirectory {
    if (!this.entries.has(name)) this.set(name, new Map())
    const entries = this.entries.get(name)
    assert(entries instanceof Map, `${this.path}/${name} must be a directory`)
    return new SimDirectory(entries, `${this.path}/${name}`, this.device)
  }
  removeDirectory(name: string, done: Done): void {
    this.device.afterSync(() => {
      const directory = this.entries.get(name)
      for (const [parent, child] of directory instanceof Map ? [...walk(directory)] : []) {
        this.device.beforeWrite()
        parent.delete(child)
      }
      this.remove(name, done)
    })
  }
  moveInto(directory: string, names: ReadonlyArray<string>): void {
    const into = this.entries.get(directory)
    if (!(into instanceof Map)) throw notFoundError(directory)
    for (const name of names) {
      const entry = this.entries.get(name)
      if (entry === undefined) throw notFoundError(name)
      let target = name
      while (into.has(target)) target += ".later"
      this.device.beforeWrite()
      into.set(target, entry)
      this.entries.delete(name)
    }
  }

  close(released = (): void => {}): void {
    if (this.isWriting) this.released = released
    else released()
  }

  private set(name: string, entry: File | Directory): void {
    this.device.beforeWrite()
    this.entries.set(name, entry)
  }
  private file(name: string): File {
    const file = this.entries.get(name)
    if (file === undefined || file instanceof Map) throw notFoundError(name)
    return file
  }
}

const notFoundError = (name: string): Error =>
  Object.assign(new Error(`${name}: no such file or directory`), { dataLoss: true })
