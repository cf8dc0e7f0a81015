import { assert } from "../../../base/assert.ts"
import type { Disk, DiskFailure } from "../../../base/ports.ts"
import type { Prng } from "../../../base/prng.ts"
import { FILLER, parseSegmentName } from "../../../server/wal/format.ts"
import { ProcessKilledError, runUntilKilled } from "../time/processKilled.ts"
import type { VirtualTime } from "../time/virtualTime.ts"

/** The latency of a write and its fsync, in milliseconds. */
export interface DiskTiming {
  /** The maximum latency of an ordinary fsync. */
  readonly syncMsMax: number
  /** The probability that an fsync takes up to `slowMsMax` instead. */
  readonly slowPerMille: number
  readonly slowMsMax: number
}

/** The synced bytes of a disk's files. */
export type DiskCopy = ReadonlyMap<string, Uint8Array>

/** A file. A crash preserves the first `synced` bytes and a random prefix of the rest. */
interface SimFile {
  bytes: Uint8Array
  length: number
  synced: number
  /** True while a write is in flight. */
  busy: boolean
  /** Set if the file is deleted but its directory is not yet synced, so a crash may restore it. */
  removed?: true
}

/**
 * An in-memory disk that can tear, fail and stall writes. Only synced bytes are guaranteed to
 * survive a crash. The disk outlives its node's processes, each of which opens it with `mount`.
 */
export class SimDisk {
  private readonly time: VirtualTime
  private readonly random: Prng
  private timing: DiskTiming
  private readonly files = new Map<string, SimFile>()
  /** The number of operations so far. An asynchronous one counts at its start and at its end. */
  operations = 0
  /** Called after each operation and before its callback. Returning true kills the process. */
  shouldKill: (operation: number) => boolean = () => false
  /** Called when a file's new contents, or its creation or removal, have become durable. */
  onDurable: (name: string, change: "contents" | "existence") => void = () => {}
  /** True if a write has failed since the last crash. */
  hasFailedWrite = false
  /** The time before which no new write completes. */
  private stalledUntilMs = 0
  private failing = false
  /** True if a write that must fail has started since the last crash. */
  private hasDoomedWrite = false
  private killed = false
  /** Counts mounts and crashes, so that callbacks of earlier processes are dropped. */
  private mounts = 0

  constructor(time: VirtualTime, random: Prng, timing: DiskTiming) {
    this.time = time
    this.random = random
    this.timing = timing
  }

  /** Returns a handle for one process, which is valid until the next mount, `close` or crash. */
  mount(): Disk {
    const mount = ++this.mounts
    this.killed = false
    const assertMounted = (): void =>
      assert(mount === this.mounts, "a crashed process accessed its disk")
    return {
      path: "memory",
      list: () => {
        assertMounted()
        return [...this.files.keys()].sort().filter((name) => !this.files.get(name)!.removed)
      },
      read: (name) => {
        assertMounted()
        const file = this.getFile(name)
        return file.bytes.slice(0, file.length)
      },
      readInto: (name, from, into) => {
        assertMounted()
        return readInto(this.getFile(name), from, into)
      },
      readAsync: (name, from, into, done) => {
        assertMounted()
        this.time.after(1, () => {
          if (mount !== this.mounts) return
          const file = this.files.get(name)
          done(file === undefined ? new Error(`${name}: no such file`) : readInto(file, from, into))
        })
      },
      sync: (name) => {
        assertMounted()
        const file = this.getFile(name)
        file.synced = file.length
        this.onDurable(name, "contents")
        this.countOperation()
      },
      create: (name, bytes) => {
        assertMounted()
        const length = bytes.length
        this.files.set(name, { bytes: bytes.slice(), length, synced: length, busy: false })
        this.onDurable(name, "existence")
        this.countOperation()
      },
      truncate: (name, length) => {
        assertMounted()
        const file = this.getFile(name)
        assert(length <= file.length, `${name} is shorter than ${length} bytes`)
        file.length = length
        file.synced = Math.min(file.synced, length)
        this.countOperation()
      },
      append: (name, chunks, done) => {
        assertMounted()
        this.append(name, chunks, done)
      },
      remove: (name, done) => {
        assertMounted()
        const file = this.files.get(name)
        if (file !== undefined) file.removed = true
        this.time.after(this.drawSyncMs(), () => {
          if (mount !== this.mounts) return
          this.files.delete(name)
          this.onDurable(name, "existence")
          runUntilKilled(() => {
            this.countOperation()
            done(undefined)
          })
        })
        this.countOperation()
      },
      close: () => {
        if (mount === this.mounts) this.mounts++
      }
    }
  }

  /**
   * Simulates a power failure. Each file keeps a random prefix of its unsynced bytes. Half of the
   * torn writes to a WAL segment are followed by preallocated space.
   */
  crash(): void {
    this.mounts++
    for (const [name, file] of this.files) {
      const unsynced = file.length - file.synced
      const kept = this.random.below(unsynced + 1)
      file.length = file.synced + kept
      if (kept % 2 === 1 && file.synced > 0 && parseSegmentName(name) !== undefined)
        write(file, new Uint8Array(unsynced).fill(FILLER))
      file.synced = file.length
      file.busy = false
      const mayVanish = file.length === 0 || file.removed === true
      delete file.removed
      if (mayVanish && this.random.chance(500)) this.files.delete(name)
    }
    this.failing = false
    this.hasDoomedWrite = false
    this.hasFailedWrite = false
  }

  /** True if a write has failed or is going to fail, which halts the node. */
  get isFailing(): boolean {
    return this.failing || this.hasDoomedWrite
  }

  /** Makes all writes fail until the next crash. Part of a failed write may still persist. */
  fail(): void {
    this.failing = true
  }

  /** Prevents new writes from completing during the next `stallMs` milliseconds. */
  stall(stallMs: number): void {
    this.stalledUntilMs = this.time.nowMs + stallMs
  }

  /** Undoes `fail` and `stall`. A write that has already failed stays failed. */
  heal(): void {
    this.failing = false
    this.stalledUntilMs = 0
  }

  /** Limits the latency of all later fsyncs. */
  limitLatency(syncMsMax: number): void {
    this.timing = { ...this.timing, syncMsMax, slowPerMille: 0 }
  }

  /** Deletes all files. Call it only while no process uses the disk. */
  wipe(): void {
    this.mounts++
    this.files.clear()
  }

  /** Copies the synced contents of all files, for {@link restore}. */
  copy(): DiskCopy {
    const files = [...this.files].filter(([, { synced }]) => synced > 0)
    return new Map(files.map(([name, { bytes, synced }]) => [name, bytes.slice(0, synced)]))
  }

  /** Replaces all files. Call it only while no process uses the disk. */
  restore(copy: DiskCopy): void {
    this.wipe()
    for (const [name, bytes] of copy) {
      const { length } = bytes
      this.files.set(name, { bytes: bytes.slice(), length, synced: length, busy: false })
    }
  }

  get empty(): boolean {
    return this.files.size === 0
  }

  /** @throws ProcessKilledError if a disk operation killed the process that mounted it last */
  throwIfKilled(): void {
    if (this.killed) throw new ProcessKilledError()
  }

  /** The number of bytes that have been written but not synced. */
  get unsyncedBytes(): number {
    let bytes = 0
    for (const file of this.files.values()) bytes += file.length - file.synced
    return bytes
  }

  private append(
    name: string,
    chunks: ReadonlyArray<Uint8Array>,
    done: (failure: DiskFailure | undefined) => void
  ): void {
    let file = this.files.get(name)
    if (file === undefined) {
      file = { bytes: new Uint8Array(4096), length: 0, synced: 0, busy: false }
      this.files.set(name, file)
    }
    assert(!file.busy, `concurrent writes to ${name}`)
    file.busy = true
    for (const chunk of chunks) write(file, chunk)
    const mount = this.mounts
    const end = file.length
    const written = file
    const failing = this.failing
    this.hasDoomedWrite ||= failing
    const stalledMs = Math.max(0, this.stalledUntilMs - this.time.nowMs)
    const ended = (): void => {
      if (mount !== this.mounts) return
      written.busy = false
      if (failing) this.hasFailedWrite = true
      else {
        written.synced = end
        this.onDurable(name, "contents")
      }
      this.countOperation()
      done(failing ? "no space left on device" : undefined)
    }
    this.countOperation()
    const delayMs = stalledMs + this.drawSyncMs()
    if (delayMs === 0) ended()
    else this.time.after(delayMs, () => runUntilKilled(ended))
  }

  private countOperation(): void {
    this.killed = this.shouldKill(++this.operations)
    if (this.killed) throw new ProcessKilledError()
  }

  private drawSyncMs(): number {
    const { syncMsMax, slowPerMille, slowMsMax } = this.timing
    return this.random.below(1 + (this.random.chance(slowPerMille) ? slowMsMax : syncMsMax))
  }

  private getFile(name: string): SimFile {
    const file = this.files.get(name)
    if (file === undefined) throw new Error(`${name}: no such file`)
    return file
  }
}

const readInto = (file: SimFile, from: number, into: Uint8Array): number => {
  const bytes = file.bytes.subarray(from, Math.min(file.length, from + into.length))
  into.set(bytes)
  return bytes.length
}

const write = (file: SimFile, chunk: Uint8Array): void => {
  const needed = file.length + chunk.length
  if (needed > file.bytes.length) {
    const larger = new Uint8Array(Math.max(needed, 2 * file.bytes.length))
    larger.set(file.bytes.subarray(0, file.length))
    file.bytes = larger
  }
  file.bytes.set(chunk, file.length)
  file.length = needed
}
