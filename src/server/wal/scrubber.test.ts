import { describe, expect, it } from "vitest"
import { MODEL_HEADER as HEADER } from "../../../test/support/models/walModel.ts"
import {
  type Files,
  getReplayed,
  openWal,
  SteppedDisk,
  writeWalFiles
} from "../../../test/support/storage/wal.ts"
import type { Disk } from "../../base/ports.ts"
import { SCRUB_READ_BYTES, WalScrubber } from "./scrubber.ts"

const PAUSE_MS = 60_000
const TWO_SEGMENTS = writeWalFiles([[1], [2, 2], [3], [4, 4]], HEADER + 80)
const FIRST = "wal-0000000001"

class ObservedDisk extends SteppedDisk {
  reads = 0
  readError: Error | undefined

  override readAsync(...[name, from, into, done]: Parameters<Disk["readAsync"]>): void {
    this.reads++
    super.readAsync(name, from, into, (result) => done(this.readError ?? result))
  }
  flip(name: string, at: number): void {
    const bytes = this.read(name)
    this.create(name, bytes.with(at, bytes[at]! ^ 4))
  }
}

/** Opens an intact log with a scrubber whose first pass is due. */
const scrubbing = (files: Files) => {
  const disk = new ObservedDisk(files)
  const log = openWal(disk)
  const warnings: Array<string> = []
  const warn = (line: string) => warnings.push(line)
  const scrubber = new WalScrubber({ log, disk, pauseMs: PAUSE_MS, warn })
  scrubber.tick(0)
  let nowMs = PAUSE_MS
  const tick = (): void => {
    scrubber.tick(nowMs)
    nowMs += 50
  }
  const run = (seconds: number): void => {
    for (let ticks = 0; ticks < seconds * 20; ticks++) {
      tick()
      disk.settle()
    }
  }
  return { disk, log, scrubber, warnings, tick, run }
}

describe("WalScrubber", () => {
  it("detects a flipped bit at every byte, including the last write", () => {
    expect(TWO_SEGMENTS.size).toBe(2)
    for (const [name, { length }] of TWO_SEGMENTS) {
      for (let at = 0; at < length; at++) {
        const { disk, warnings, run } = scrubbing(TWO_SEGMENTS)
        disk.flip(name, at)
        run(2)
        expect(warnings).toEqual([expect.stringContaining(`detected: memory/${name}: invalid`)])
      }
    }
  })

  it("detects a segment that has lost its last block", () => {
    const { disk, warnings, run } = scrubbing(TWO_SEGMENTS)
    disk.truncate(FIRST, HEADER + 34)
    run(2)
    expect(warnings).toEqual([expect.stringContaining(`invalid data at byte ${HEADER + 34};`)])
  })

  it("requests a checkpoint, after which the log opens without the corrupt segment", () => {
    const { disk, log, run } = scrubbing(TWO_SEGMENTS)
    disk.flip(FIRST, HEADER + 30)
    expect(log.checkpointDue).toBe(false)
    run(2)
    expect(log.checkpointDue).toBe(true)
    log.checkpoint([Uint8Array.of(100)])
    log.flush()
    disk.settle()
    expect(log.checkpointDue).toBe(false)
    expect(getReplayed(openWal(disk))).toEqual([[100]])
  })

  it("reads one chunk per second, pauses between passes and verifies large blocks", () => {
    const { disk, log, warnings, run } = scrubbing(writeWalFiles([]))
    log.append(new Uint8Array(SCRUB_READ_BYTES * 1.5).fill(7))
    disk.settle()
    run(1)
    expect(disk.reads).toBe(1)
    run(PAUSE_MS / 1_000)
    expect([disk.reads, warnings]).toEqual([2, []])
    disk.flip(FIRST, SCRUB_READ_BYTES + 9)
    run(3)
    expect([disk.reads, warnings.length]).toEqual([4, 1])
  })

  it("ignores a write in flight that has not reached the file", () => {
    const { disk, log, warnings, run } = scrubbing(TWO_SEGMENTS)
    Object.assign(disk, { append: () => {} })
    log.append(Uint8Array.of(5))
    run(2)
    expect([disk.reads, warnings]).toEqual([2, []])
  })

  it("ignores a segment that a checkpoint deletes during the read", () => {
    const { disk, log, warnings, tick } = scrubbing(TWO_SEGMENTS)
    log.checkpoint([Uint8Array.of(100)])
    log.flush()
    disk.readError = Object.assign(new Error("no such file"), { dataLoss: true })
    tick()
    disk.settle()
    expect([disk.reads, warnings]).toEqual([1, []])
  })

  it.each([true, false])("treats a read error as corruption if its dataLoss is %s", (dataLoss) => {
    const { disk, log, run } = scrubbing(TWO_SEGMENTS)
    disk.readError = Object.assign(new Error("failed"), { dataLoss })
    run(2)
    expect(log.checkpointDue).toBe(dataLoss)
  })

  it("ignores the read in flight when it is stopped", () => {
    const { disk, scrubber, warnings, tick, run } = scrubbing(TWO_SEGMENTS)
    tick()
    scrubber.stop()
    disk.flip(FIRST, 0)
    run(2)
    expect([disk.reads, warnings]).toEqual([1, []])
  })
})
