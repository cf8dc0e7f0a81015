/** An in-memory implementation of `Disk`. */
import { assert } from "../../../src/base/assert.ts"
import { ByteAccumulator } from "../../../src/base/byteAccumulator.ts"
import type { Disk, DiskFailure } from "../../../src/base/ports.ts"
import { EpochStore } from "../../../src/runtime/host/epochStore.ts"

/** Returns the disk of a member that has never run. */
export const makeMemberDisk = (later: (run: () => void) => void = setImmediate): MemoryDisk => {
  const disk = new MemoryDisk({ later })
  EpochStore.format(disk)
  return disk
}

export class MemoryDisk implements Disk {
  readonly path: string
  private readonly later: (run: () => void) => void
  private readonly files = new Map<string, Array<Uint8Array>>()

  /**
   * `later` schedules a callback asynchronously, like `setImmediate`. `files` provides the initial
   * contents, which the disk neither copies nor modifies.
   */
  constructor(options: {
    readonly later: (run: () => void) => void
    readonly files?: ReadonlyMap<string, Uint8Array>
    readonly location?: string
  }) {
    this.path = options.location ?? "memory"
    this.later = options.later
    for (const [name, bytes] of options.files ?? []) this.files.set(name, [bytes])
  }

  list(): ReadonlyArray<string> {
    return [...this.files.keys()].sort()
  }

  read(name: string): Uint8Array {
    const chunks = this.files.get(name)
    if (chunks === undefined) throw new Error(`${name} does not exist`)
    if (chunks.length === 1) return chunks[0]!
    const gathered = new ByteAccumulator()
    for (const chunk of chunks) gathered.add(chunk, Number.MAX_SAFE_INTEGER)
    const whole = gathered.take()
    this.files.set(name, [whole])
    return whole
  }

  readInto(name: string, from: number, into: Uint8Array): number {
    const bytes = this.read(name).subarray(from, from + into.length)
    into.set(bytes)
    return bytes.length
  }

  readAsync(...[name, from, into, done]: Parameters<Disk["readAsync"]>): void {
    this.later(() =>
      done(this.files.has(name) ? this.readInto(name, from, into) : new Error("no such file"))
    )
  }

  sync(): void {}

  create(name: string, bytes: Uint8Array): void {
    this.files.set(name, [bytes.slice()])
  }

  truncate(name: string, length: number): void {
    const whole = this.read(name)
    assert(length <= whole.length, "truncate makes no file longer")
    if (length < whole.length) this.files.set(name, [whole.slice(0, length)])
  }

  append(
    name: string,
    chunks: ReadonlyArray<Uint8Array>,
    done: (failure: DiskFailure | undefined) => void
  ): void {
    const file = this.files.get(name)
    const copies = chunks.map((chunk) => chunk.slice())
    if (file === undefined) this.files.set(name, copies)
    else file.push(...copies)
    this.later(() => done(undefined))
  }

  remove(name: string, done: (failure: DiskFailure | undefined) => void): void {
    this.files.delete(name)
    this.later(() => done(undefined))
  }

  close(onReleased?: () => void): void {
    onReleased?.()
  }

  /** Returns the current contents of all files, by name. */
  snapshot(): Map<string, Uint8Array> {
    return new Map(this.list().map((name) => [name, this.read(name)]))
  }
}
