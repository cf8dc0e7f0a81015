import { describe, expect, it } from "vitest"
import { MODEL_HEADER as HEADER } from "../../../test/support/models/walModel.ts"
import {
  changeFile,
  type Files,
  getReplayed,
  OWNER,
  openWal,
  openWithoutReplay,
  SteppedDisk,
  writeWalFiles
} from "../../../test/support/storage/wal.ts"
import { salvageWal } from "./salvage.ts"

/** The size of a block with a one-byte record. */
const BLOCK = 34
const SEGMENT = HEADER + 2 * BLOCK
const flipped = (files: Files, name: string, at: number, bit = 4): SteppedDisk =>
  new SteppedDisk(changeFile(files, name, (file) => file.with(at, file[at]! ^ bit)))

/** Returns a WAL whose checkpoint parts, 101 to 103, are interleaved with records 1 to 5. */
const withCheckpoint = (): Files => {
  const disk = new SteppedDisk()
  const log = openWal(disk, { init: true, segment: 1_000 })
  log.append(Uint8Array.of(0))
  disk.settle()
  log.checkpoint([101, 102, 103].map((part) => Uint8Array.of(part)))
  for (const record of [1, 2, 3, 4, 5]) {
    log.append(Uint8Array.of(record))
    disk.settle()
    log.flush()
    disk.settle()
  }
  return disk.snapshot()
}

describe("salvageWal", () => {
  const RECORDS = [[1], [2], [3], [4], [5], [6]]
  const files = writeWalFiles(RECORDS, SEGMENT)

  it("returns undefined for an intact WAL", () => {
    expect(salvageWal(new SteppedDisk(files), OWNER)).toBeUndefined()
  })

  it("keeps exactly the records before a flipped bit, and lists the intact ones after it", () => {
    for (const [segment, name] of [...files.keys()].entries()) {
      // Corruption of the last write is handled as a torn write.
      for (let at = 0; at < (segment === 2 ? SEGMENT - BLOCK : SEGMENT); at++) {
        const { prefix, readDiscarded } = salvageWal(flipped(files, name, at), OWNER)!
        if (segment === 0 && at < HEADER) {
          expect(prefix).toBeUndefined()
          continue
        }
        const kept = 2 * segment + (at < HEADER + BLOCK ? 0 : 1)
        expect(getReplayed(openWal(prefix!))).toEqual(RECORDS.slice(0, kept))
        const discarded: Array<Array<number>> = []
        readDiscarded((record) => discarded.push([...record]))
        expect(discarded).toEqual(RECORDS.slice(at < HEADER ? kept : kept + 1))
      }
    }
  })

  it("stops at the earliest of several corruptions", () => {
    const header = changeFile(files, "wal-0000000003", (file) => file.fill(0, 0, 1))
    const { prefix, corruption } = salvageWal(
      flipped(header, "wal-0000000001", SEGMENT - 1),
      OWNER
    )!
    expect(corruption.corruptAt).toEqual({ segment: 1, offset: HEADER + BLOCK })
    expect(getReplayed(openWal(prefix!))).toEqual([[1]])
  })

  it("returns a disk whose files end at the corruption", () => {
    const { prefix } = salvageWal(flipped(files, "wal-0000000002", SEGMENT - 1), OWNER)!
    expect(prefix!.list().map((name) => prefix!.read(name))).toEqual([
      files.get("wal-0000000001"),
      files.get("wal-0000000002")!.subarray(0, HEADER + BLOCK)
    ])
  })

  it.each([true, false])("salvages after a read error only if data is lost (%s)", (dataLoss) => {
    class UnreadableDisk extends SteppedDisk {
      override readInto(name: string, from: number, into: Uint8Array): number {
        if (name === "wal-0000000003") throw Object.assign(new Error("read failed"), { dataLoss })
        return super.readInto(name, from, into)
      }
    }
    const prefix = salvageWal(new UnreadableDisk(files), OWNER)?.prefix
    expect(prefix && getReplayed(openWal(prefix))).toEqual(
      dataLoss ? RECORDS.slice(0, 4) : undefined
    )
  })

  it("never returns part of a checkpoint", () => {
    const whole = withCheckpoint()
    const all = getReplayed(openWal(new SteppedDisk(whole)))
    expect(all.flat()).toEqual([101, 102, 103, 1, 2, 3, 4, 5])
    const outcomes = new Set<string>()
    for (const [name, { length }] of whole) {
      for (let at = 0; at < length; at++) {
        // This bit is the flag that marks a block as part of a checkpoint.
        const salvaged = salvageWal(flipped(whole, name, at, 0x40), OWNER)
        if (salvaged === undefined) continue
        outcomes.add(salvaged.prefix === undefined ? "nothing" : "prefix")
        if (salvaged.prefix === undefined) continue
        const records = getReplayed(openWal(salvaged.prefix))
        expect(records).toEqual(all.slice(0, Math.max(3, records.length)))
      }
    }
    expect(outcomes).toEqual(new Set(["nothing", "prefix"]))
  })
})

describe("Wal.replay", () => {
  it("never skips a checkpoint part whose flag is corrupt", () => {
    const whole = withCheckpoint()
    const [name] = whole.keys()
    const disk = flipped(whole, name!, HEADER + 28, 0x40)
    const records: Array<number> = []
    const log = openWithoutReplay(disk)
    const invalid = "reason" in log ? log : log.replay((record) => records.push(...record))
    expect([invalid?.dataLoss, records]).toEqual([true, []])
  })
})
