/** Tests that the WAL repairs torn writes and rejects corruption, at every byte and at random. */

import { describe, expect, it } from "vitest"
import {
  MODEL_HEADER as HEADER,
  modelBlock,
  modelRecover
} from "../../../test/support/models/walModel.ts"
import {
  changeFile,
  type Files,
  getReplayed,
  OWNER,
  openWal,
  STORE_ID,
  SteppedDisk,
  tryOpenWal,
  writeWalFiles
} from "../../../test/support/storage/wal.ts"
import { recordMarks } from "../../base/coverageMark.ts"
import { Prng } from "../../base/prng.ts"
import { FILLER } from "./format.ts"
import { Wal } from "./wal.ts"

const RECORDS = [
  [1, 1],
  [2, 2, 2],
  [3, 3, 3],
  [4, 4],
  [5, 5, 5, 5]
]
/** Two segments: the first has blocks of 35, 36 and 36 bytes, and the second of 35 and 37. */
const TWO = writeWalFiles(RECORDS, HEADER + 116)
const LAST = "wal-0000000002"
const LAST_BLOCK = HEADER + 35
const LAST_BYTES = LAST_BLOCK + 37

/**
 * Opens the WAL and checks that it survives an append and a reopen. Returns the records from the
 * first open, or `undefined` if the WAL was rejected.
 */
const bootTwice = (files: Files): Array<Array<number>> | undefined => {
  const disk = new SteppedDisk(files)
  const log = tryOpenWal(disk, { segment: HEADER + 116 })
  if (!(log instanceof Wal)) {
    expect(disk.snapshot()).toEqual(new Map(files))
    expect(disk.truncated).toEqual([])
    expect(log.dataLoss, log.reason).toBe(true)
    return undefined
  }
  const records = getReplayed(log)
  log.append(Uint8Array.of(9))
  disk.settle()
  const again = openWal(disk)
  expect(again.repairWarning).toBe(undefined)
  expect(getReplayed(again)).toEqual([...records, [9]])
  return records
}

describe("Wal torn writes", () => {
  it("uses a fixture of two segments with the expected sizes", () => {
    expect([...TWO.values()].map((file) => file.length)).toEqual([
      HEADER + 35 + 36 + 36,
      LAST_BYTES
    ])
  })
  it("repairs and reports a last block that is truncated at any byte", () => {
    for (let cut = LAST_BLOCK; cut < LAST_BYTES; cut++) {
      const files = changeFile(TWO, LAST, (file) => file.slice(0, cut))
      expect(bootTwice(files)).toEqual(RECORDS.slice(0, 4))
      const marks = recordMarks(() => {
        const { repairWarning } = openWal(new SteppedDisk(files))
        if (cut === LAST_BLOCK) expect(repairWarning).toBe(undefined)
        else
          expect(repairWarning).toContain(
            `${LAST}: discarded ${cut - LAST_BLOCK} incomplete or corrupt bytes ` +
              `at byte ${LAST_BLOCK};`
          )
      })
      expect(marks.get("P17: a node recovered from a torn write")).toBe(
        cut === LAST_BLOCK ? undefined : 1
      )
    }
  })
  it("repairs a new segment that is truncated at any byte of its header or first block", () => {
    const four = writeWalFiles(RECORDS.slice(0, 4), HEADER + 116)
    for (let cut = 0; cut < LAST_BLOCK; cut++) {
      for (const zeros of [0, 1, (LAST_BLOCK - cut) >> 1, LAST_BLOCK - cut]) {
        const files = changeFile(four, LAST, (file) =>
          Uint8Array.from([...file.slice(0, cut), ...new Array(zeros).fill(0)])
        )
        expect(bootTwice(files)).toEqual(RECORDS.slice(0, 3))
      }
    }
    const empty = changeFile(four, LAST, () => new Uint8Array(0))
    expect(openWal(new SteppedDisk(empty)).repairWarning).toBe(undefined)
    const header = changeFile(four, LAST, (file) => file.slice(0, HEADER - 1))
    const marks = recordMarks(() =>
      expect(openWal(new SteppedDisk(header)).repairWarning).toContain(
        `discarded ${HEADER - 1} incomplete or corrupt bytes`
      )
    )
    expect(marks.get("log: torn segment header")).toBe(1)
  })
  it("repairs zeros anywhere in the last block or after the end of the WAL", () => {
    for (let start = LAST_BLOCK; start < LAST_BYTES; start++) {
      for (let end = start + 1; end <= LAST_BYTES; end++) {
        const files = changeFile(TWO, LAST, (file) => file.fill(0, start, end))
        const untouched = files.get(LAST)!.every((byte, at) => byte === TWO.get(LAST)![at])
        expect(bootTwice(files)).toEqual(untouched ? RECORDS : RECORDS.slice(0, 4))
      }
    }
    for (const zeros of [1, 27, 28, 4096]) {
      const files = changeFile(TWO, LAST, (file) =>
        Uint8Array.from([...file, ...new Array(zeros).fill(0)])
      )
      expect(bootTwice(files)).toEqual(RECORDS)
    }
  })
  it("repairs a torn block even if its record contains a forged later block", () => {
    const forged = [6, 7].flatMap((sequence) => modelBlock([...STORE_ID], sequence, [[66]]))
    const files = writeWalFiles([...RECORDS, forged])
    const name = "wal-0000000001"
    const start = HEADER + RECORDS.reduce((sum, record) => sum + 28 + 5 + record.length, 0)
    expect(getReplayed(openWal(new SteppedDisk(files)))).toEqual([...RECORDS, forged])
    for (let end = start + 1; end <= start + 28; end++) {
      expect(bootTwice(changeFile(files, name, (file) => file.fill(0, start, end)))).toEqual(
        RECORDS
      )
    }
    for (let cut = start; cut < files.get(name)!.length; cut++) {
      expect(bootTwice(changeFile(files, name, (file) => file.slice(0, cut)))).toEqual(RECORDS)
    }
  })
  it("truncates the torn bytes so that they cannot reappear after the next block", () => {
    const disk = new SteppedDisk(changeFile(TWO, LAST, (file) => file.slice(0, LAST_BYTES - 1)))
    const log = openWal(disk)
    expect(disk.read(LAST).length).toBe(LAST_BLOCK)
    log.append(Uint8Array.of())
    disk.settle()
    expect(disk.read(LAST).length).toBe(LAST_BLOCK + 33)
    expect(getReplayed(openWal(disk))).toEqual([...RECORDS.slice(0, 4), []])
  })
})

describe("Wal with preallocated space", () => {
  const preallocate = (files: Files) =>
    changeFile(files, LAST, (file) => Uint8Array.from([...file, ...new Array(99).fill(FILLER)]))

  it("removes the space without a warning", () => {
    const disk = new SteppedDisk(preallocate(TWO))
    expect(openWal(disk).repairWarning).toBe(undefined)
    expect(disk.snapshot()).toEqual(new Map(TWO))
  })
  it("repairs a last block of which any part was not written", () => {
    for (let start = LAST_BLOCK; start < LAST_BYTES; start++)
      for (let end = start + 1; end <= LAST_BYTES; end++) {
        const files = changeFile(TWO, LAST, (file) => file.fill(FILLER, start, end))
        const isTorn = files.get(LAST)!.some((byte, at) => byte !== TWO.get(LAST)![at])
        expect(bootTwice(preallocate(files))).toEqual(RECORDS.slice(0, isTorn ? 4 : 5))
      }
  })
  it("gives every corruption the same verdict as without the space", () => {
    for (const value of [0, 0xff])
      for (let start = HEADER; start < LAST_BYTES; start++)
        for (let end = start + 1; end <= LAST_BYTES; end++) {
          const files = changeFile(TWO, LAST, (file) => file.fill(value, start, end))
          expect(bootTwice(preallocate(files))).toEqual(bootTwice(files))
        }
  })
  it("rejects the space in a segment that is not the last", () => {
    const grow = (file: Uint8Array) => Uint8Array.of(...file, FILLER)
    expect(bootTwice(changeFile(TWO, "wal-0000000001", grow))).toBe(undefined)
  })
})

describe("Wal corruption", () => {
  it("rejects a flipped bit at any byte, unless it looks like a torn last block", () => {
    for (const [name, bytes] of TWO) {
      for (let at = 0; at < bytes.length; at++) {
        for (const bits of [0x01, 0x80, 0xff]) {
          const files = changeFile(TWO, name, (file) => file.fill(file[at]! ^ bits, at, at + 1))
          const records = bootTwice(files)
          if (name === LAST && at >= LAST_BLOCK) expect(records).toEqual(RECORDS.slice(0, 4))
          else expect(records).toBe(undefined)
        }
      }
    }
  })
  it("rejects a truncated segment that is not the last", () => {
    const name = "wal-0000000001"
    for (let cut = 0; cut < TWO.get(name)!.length; cut++) {
      expect(bootTwice(changeFile(TWO, name, (file) => file.slice(0, cut)))).toBe(undefined)
    }
  })
  it("reports the file, the offset and a resolution that loses no messages", () => {
    const files = changeFile(TWO, LAST, (file) => file.fill(0xaa, HEADER, HEADER + 1))
    expect(tryOpenWal(new SteppedDisk(files))).toEqual({
      location: `memory/${LAST} at byte ${HEADER}`,
      reason:
        "write-ahead log is corrupt: block 4 is unreadable, " +
        `but later data follows at byte ${LAST_BLOCK}`,
      hint:
        "do not delete any files; restore the data directory to its exact latest state " +
        "(an older backup lacks messages that this node has sent) " +
        "or replace this node with a member that has a new ID",
      dataLoss: true,
      corruptAt: { segment: 2, offset: HEADER }
    })
  })
  it("rejects a corrupt block followed by more bytes, which prove that it was durable", () => {
    const files = changeFile(TWO, LAST, (file) => {
      file.fill(0xaa, LAST_BYTES - 1)
      return Uint8Array.from([...file, 0])
    })
    expect(bootTwice(files)).toBe(undefined)
  })
  it("rejects a duplicated block and a missing block between intact blocks", () => {
    const block = (file: Uint8Array) => [...file.slice(LAST_BLOCK)]
    expect(
      bootTwice(changeFile(TWO, LAST, (file) => Uint8Array.from([...file, ...block(file)])))
    ).toBe(undefined)
    expect(
      bootTwice(
        changeFile(TWO, LAST, (file) => Uint8Array.from([...file.slice(0, HEADER), ...block(file)]))
      )
    ).toBe(undefined)
  })
})

describe("Wal recovery from random corruption", () => {
  const corrupt = (random: Prng, files: Map<string, Uint8Array>): void => {
    const name = random.pick([...files.keys(), LAST].filter((at) => files.has(at)))
    const file = files.get(name)!.slice()
    const at = random.below(file.length + 1)
    const end = Math.min(file.length, at + random.below(60))
    const mutations = [
      () => file.slice(0, at),
      () => file.slice(0, file.length - random.below(Math.min(file.length + 1, 50))),
      () => file.fill(0, at, end),
      () => file.fill(0, at),
      () => Uint8Array.from([...file.slice(0, at), ...file.slice(end)]),
      () => Uint8Array.from([...file, ...random.bytes(random.below(50))]),
      () => Uint8Array.from([...file, ...file.slice(at, end)]),
      () => {
        if (at < file.length) file[at] = random.below(256)
        return file
      }
    ]
    files.set(name, random.pick(mutations)())
  }

  it("agrees with the reference model", () => {
    const random = new Prng(3)
    const outcomes = new Map<string, number>()
    for (let round = 0; round < 700; round++) {
      const disk = new SteppedDisk()
      const log = openWal(disk, { init: true, segment: HEADER + 156 })
      const records = Array.from({ length: 1 + random.below(8) }, () => [
        ...random.bytes(random.below(30))
      ])
      for (const record of records) {
        log.append(Uint8Array.from(record))
        if (random.chance(400)) disk.finish()
      }
      disk.settle()
      const files = disk.snapshot()
      for (let times = 1 + random.below(3); times > 0; times--) corrupt(random, files)
      const model = modelRecover(
        [...files.values()].map((file) => [...file]),
        OWNER
      )
      const found = bootTwice(files)
      expect(found ?? "refuse", `round ${round}`).toEqual(
        model === "refuse" ? model : model.records
      )
      if (found !== undefined) expect(found).toEqual(records.slice(0, found.length))
      const outcome = model === "refuse" ? model : model.cut > 0 ? "repair" : "whole"
      outcomes.set(outcome, (outcomes.get(outcome) ?? 0) + 1)
    }
    for (const outcome of ["refuse", "repair", "whole"]) {
      expect(outcomes.get(outcome) ?? 0, outcome).toBeGreaterThan(9)
    }
  })
  it("never throws on random bytes", () => {
    const random = new Prng(4)
    for (let round = 0; round < 2000; round++) {
      const garbage = random.bytes(random.below(200))
      const file = random.chance(500)
        ? Uint8Array.from([...TWO.get(LAST)!.slice(0, HEADER), ...garbage])
        : garbage
      tryOpenWal(new SteppedDisk(new Map([["wal-0000000001", file]])))
      bootTwice(changeFile(TWO, LAST, (whole) => Uint8Array.from([...whole, ...garbage])))
    }
  })
})
