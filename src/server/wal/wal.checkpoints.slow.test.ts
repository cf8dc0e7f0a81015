/** Tests WAL checkpoints with a crash at every disk operation and a torn write at every byte. */
import { describe, expect, it } from "vitest"
import { MODEL_HEADER as HEADER } from "../../../test/support/models/walModel.ts"
import {
  changeFile,
  type Files,
  getReplayed,
  openWal,
  SteppedDisk,
  tryOpenWal
} from "../../../test/support/storage/wal.ts"
import { recordMarks } from "../../base/coverageMark.ts"
import type { Disk, DiskFailure } from "../../base/ports.ts"
import { Wal } from "./wal.ts"

const SEGMENT = HEADER + 116
const ROW = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]
const bytes = (...values: Array<number>): Uint8Array => Uint8Array.from(values)

/** Records every state in which a power failure during an operation could leave the files. */
class CrashingDisk extends SteppedDisk {
  readonly crashes: Array<Files> = []

  override append(...[name, chunks, done]: Parameters<Disk["append"]>): void {
    const before = this.snapshot()
    const old = before.get(name) ?? new Uint8Array(0)
    const added = chunks.flatMap((chunk) => [...chunk])
    this.crashes.push(before)
    for (let kept = 0; kept <= added.length; kept++) {
      this.crashes.push(new Map([...before, [name, bytes(...old, ...added.slice(0, kept))]]))
    }
    super.append(name, chunks, done)
  }
  override remove(name: string, done: (failure: DiskFailure | undefined) => void): void {
    this.crashes.push(this.snapshot())
    super.remove(name, done)
    this.crashes.push(this.snapshot())
  }
}

/** Writes records 1 to 6, checkpoint 100, records 7 and 8, checkpoint 101 and record 9. */
const twoCheckpoints = (disk: CrashingDisk): Wal => {
  const log = openWal(disk, { init: true, segment: SEGMENT })
  for (const value of [1, 2, 3, 4, 5, 6]) {
    log.append(bytes(value, value))
    disk.settle()
  }
  log.checkpoint([bytes(100)])
  for (const value of [7, 8]) log.append(bytes(value, value))
  log.flush()
  disk.settle()
  log.checkpoint([bytes(101)])
  log.flush()
  disk.settle()
  log.append(bytes(9, 9))
  disk.settle()
  return log
}
/** Returns the newest record that a WAL covers. A checkpoint covers all records before it. */
const newestRecord = (records: ReadonlyArray<ReadonlyArray<number>>): number =>
  records.reduce((_, [value]) => (value === 100 ? 6 : value === 101 ? 8 : value!), 0)

/** Returns a WAL with one record, and an array that collects its failures. */
const watched = () => {
  const disk = new SteppedDisk()
  const log = openWal(disk, { init: true })
  const failures: Array<string> = []
  log.listen({ onDurable: () => {}, onFailure: (failure) => failures.push(failure) })
  log.append(bytes(1))
  disk.settle()
  return { disk, log, failures }
}

describe("Wal checkpoints", () => {
  it("replays from the latest checkpoint and deletes the earlier segments", () => {
    const disk = new CrashingDisk()
    const log = twoCheckpoints(disk)
    expect(disk.list()).toEqual(["wal-0000000004"])
    expect(log.bytes).toBe(disk.read("wal-0000000004").length)
    const again = openWal(new SteppedDisk(disk.snapshot()))
    expect(getReplayed(again)).toEqual([[101], [9, 9]])
    expect(again.bytes).toBe(log.bytes)
  })

  it("loses no durable record after a crash at any point", () => {
    const disk = new CrashingDisk()
    const log = openWal(disk, { init: true, segment: SEGMENT })
    let durable = 0
    log.listen({ onDurable: () => {}, onFailure: () => {} })
    const files = { before: 0 }
    const seen = new Set<string>()
    const check = (): void => {
      for (const crash of disk.crashes.slice(files.before)) {
        const left = new SteppedDisk(crash)
        const booted = tryOpenWal(left, { segment: SEGMENT })
        if (!(booted instanceof Wal)) throw new Error(`refused: ${booted.reason}`)
        const records = getReplayed(booted)
        expect(newestRecord(records)).toBeGreaterThanOrEqual(durable)
        const values = records.map(([value]) => value!)
        seen.add(values.join(" "))
        booted.append(bytes(50, 50))
        left.settle()
        const numbers = left.list()
        expect(getReplayed(openWal(new SteppedDisk(left.snapshot())))).toEqual([
          ...records,
          [50, 50]
        ])
        const checkpointed = values[0] === 100 || values[0] === 101
        if (checkpointed) expect(numbers[0]).not.toBe("wal-0000000001")
      }
      files.before = disk.crashes.length
    }
    const steps: Array<() => void> = [1, 2, 3, 4, 5, 6].map((value) => () => {
      log.append(bytes(value, value))
    })
    const appended = [1, 2, 3, 4, 5, 6, 6, 8, 8, 9]
    steps.push(
      () => void log.checkpoint([bytes(100)]),
      () => [7, 8].forEach((value) => log.queue(bytes(value, value))),
      () => void log.checkpoint([bytes(101)]),
      () => void log.queue(bytes(9, 9))
    )
    for (const [at, step] of steps.entries()) {
      step()
      log.flush()
      check()
      while (disk.pending.length > 0) {
        disk.finish()
        check()
      }
      durable = appended[at]!
    }
    for (const expected of ["1 2 3 4 5 6", "100", "100 7 8", "101", "101 9 9"]) {
      expect([...seen].map((values) => values.replaceAll("9 9", "9"))).toContain(
        expected.replaceAll("9 9", "9")
      )
    }
    expect(disk.crashes.length).toBeGreaterThan(500)
  })

  it("reopens after crashes during two consecutive checkpoints", () => {
    const disk = new CrashingDisk()
    twoCheckpoints(disk)
    const torn = disk.crashes.filter((files) => {
      const last = [...files.values()].at(-1)!
      return files.size > 1 && last.length < HEADER
    })
    expect(torn.length).toBeGreaterThan(HEADER)
    for (const first of torn.filter((_, i) => i % 7 === 0)) {
      const between = new CrashingDisk(first)
      const log = openWal(between, { segment: SEGMENT })
      log.checkpoint([bytes(200)])
      log.flush()
      between.settle()
      for (const second of between.crashes) {
        const again = tryOpenWal(new SteppedDisk(second), { segment: SEGMENT })
        if (!(again instanceof Wal)) throw new Error(`refused: ${again.location} ${again.reason}`)
      }
    }
  })

  it("interleaves checkpoint parts with records and loses none after a crash at any point", () => {
    const disk = new CrashingDisk()
    const log = openWal(disk, { init: true, segment: SEGMENT })
    let durable = 0
    let checked = 0
    const seen = new Set<string>()
    /** Expands checkpoints: parts 100 to 102 cover records 1 to 4, and 110 to 112 cover 1 to 8. */
    const recordsIn = (values: ReadonlyArray<number>): ReadonlyArray<number> => {
      const covered = values[0] === 100 ? 4 : values[0] === 110 ? 8 : 0
      const parts = covered === 0 ? [] : [0, 1, 2].map((part) => values[0]! + part)
      expect(values.slice(0, parts.length)).toEqual(parts)
      return [...ROW.slice(0, covered), ...values.slice(parts.length)]
    }
    const check = (): void => {
      for (const [i, crash] of disk.crashes.slice(checked).entries()) {
        const left = new CrashingDisk(crash)
        const booted = openWal(left, { segment: SEGMENT })
        const values = getReplayed(booted).map(([value]) => value!)
        seen.add(values.join(" "))
        const records = recordsIn(values)
        expect(records).toEqual(ROW.slice(0, records.length))
        expect(records.length).toBeGreaterThanOrEqual(durable)
        // Parts of an interrupted checkpoint must be ignored, even after the next checkpoint.
        booted.checkpoint([bytes(200), bytes(201)])
        booted.append(bytes(50))
        for (let turn = 0; turn < 3; turn++) {
          left.settle()
          booted.flush()
        }
        left.settle()
        expect(getReplayed(openWal(left, { segment: SEGMENT }))).toEqual([[200], [201], [50]])
        expect(left.list().every((name) => name > [...crash.keys()][0]!)).toBe(true)
        // Crash again, during the checkpoint that follows the restart.
        for (const again of i % 29 === 0 ? left.crashes : []) {
          const found = getReplayed(openWal(new SteppedDisk(again))).map(([value]) => value)
          const before = found.at(-1) === 50 ? [...values, 50] : values
          if (found[0] !== 200) expect(found).toEqual(before)
        }
      }
      checked = disk.crashes.length
    }
    log.listen({ onDurable: () => (durable = log.durable), onFailure: () => {} })
    for (const value of ROW) {
      if (value === 5) log.checkpoint([100, 101, 102].map((part) => bytes(part, part)))
      if (value === 9) log.checkpoint([110, 111, 112].map((part) => bytes(part, part)))
      log.queue(bytes(value))
      for (let turn = 0; turn < 2; turn++) {
        log.flush()
        check()
        disk.finish()
        check()
      }
    }
    while (disk.pending.length > 0 || log.checkpointing) {
      disk.finish()
      log.flush()
      check()
    }
    expect(seen).toContain("1 2 3 4 5 6")
    expect(seen).toContain("100 101 102 5 6 7 8")
    expect([...seen].at(-1)).toBe("110 111 112 9 10")
    expect(disk.crashes.length).toBeGreaterThan(500)
  })

  it("reports a failure and leaves the WAL intact if a state cannot be encoded", () => {
    const { disk, log, failures } = watched()
    log.checkpoint(
      (function* () {
        yield bytes(100)
        throw new Error("$.run is a function")
      })()
    )
    log.flush()
    disk.settle()
    expect(failures).toEqual(["failed to encode a checkpoint: $.run is a function"])
    expect(getReplayed(openWal(disk))).toEqual([[1]])
  })

  it("deletes obsolete segments that a crash left behind", () => {
    const disk = new CrashingDisk()
    twoCheckpoints(disk)
    const both = disk.crashes.find(
      (files) => files.has("wal-0000000003") && opensWith(files, 100) && files.size > 2
    )!
    const left = new SteppedDisk(both)
    const marks = recordMarks(() => openWal(left))
    expect(marks.get("log: leftovers")).toBe(1)
    left.settle()
    expect(left.list()[0]).toBe("wal-0000000003")
  })

  it("rejects a corrupt checkpoint once the older segments have been deleted", () => {
    const disk = new CrashingDisk()
    twoCheckpoints(disk)
    const files = disk.snapshot()
    const [name] = files.keys() as unknown as [string]
    const last = [...files.keys()].at(-1)!
    for (let at = 0; at < HEADER + 34; at++) {
      const corrupted = changeFile(files, last, (file) => file.fill(file[at]! ^ 1, at, at + 1))
      expect(tryOpenWal(new SteppedDisk(corrupted)) instanceof Wal, `byte ${at}`).toBe(false)
    }
    for (let cut = 0; cut < HEADER + 34; cut++) {
      const truncated = changeFile(files, last, (file) => file.slice(0, cut))
      expect(tryOpenWal(new SteppedDisk(truncated), { init: true }) instanceof Wal).toBe(false)
    }
    expect(name).toBe(last)
  })

  it("schedules a checkpoint after growing by a segment and by half the last checkpoint", () => {
    const disk = new SteppedDisk()
    const log = openWal(disk, { init: true, segment: 1000 })
    log.append(new Uint8Array(700))
    disk.settle()
    expect(log.checkpointDue).toBe(false)
    log.append(new Uint8Array(300))
    expect(log.checkpointDue).toBe(true)
    log.checkpoint([new Uint8Array(4800)])
    expect(log.checkpointDue).toBe(false)
    log.flush()
    disk.settle()
    log.append(new Uint8Array(2000))
    disk.settle()
    expect([log.checkpointDue, reopened(disk).checkpointDue]).toEqual([false, false])
    log.append(new Uint8Array(500))
    disk.settle()
    expect([log.checkpointDue, reopened(disk).checkpointDue]).toEqual([true, true])
  })

  it.each([100, 400, 900, 5_000])(
    "schedules the next checkpoint before the WAL is full, after a checkpoint of %i bytes",
    (checkpointBytes) => {
      const disk = new SteppedDisk()
      const limits = { segment: 100, max: 1000 }
      const log = openWal(disk, { init: true, ...limits })
      log.checkpoint([new Uint8Array(checkpointBytes)])
      log.flush()
      disk.settle()
      for (const later of [log, openWal(new SteppedDisk(disk.snapshot()), limits)]) {
        while (!later.checkpointDue) {
          expect(later.full).toBe(false)
          later.queue(new Uint8Array(20))
        }
        expect(later.full).toBe(false)
      }
    }
  )

  it("reports a failure if a segment cannot be deleted", () => {
    const { disk, log, failures } = watched()
    disk.remove = (_, done) => disk.pending.push(() => done("input/output error (EIO)"))
    log.checkpoint([bytes(100)])
    log.flush()
    disk.settle()
    expect(failures).toEqual(["input/output error (EIO)"])
  })
})

const reopened = (disk: SteppedDisk): Wal =>
  openWal(new SteppedDisk(disk.snapshot()), { segment: 1000 })
const opensWith = (files: Files, checkpoint: number): boolean =>
  getReplayed(openWal(new SteppedDisk(files)))[0]?.[0] === checkpoint
