import { describe, expect, it, vi } from "vitest"
import {
  MODEL_HEADER as HEADER,
  modelBlock,
  modelCrc,
  modelHeader
} from "../../../test/support/models/walModel.ts"
import {
  changeFile,
  getReplayed,
  OWNER,
  openWal,
  openWithoutReplay,
  STORE_ID,
  SteppedDisk,
  tryOpenWal,
  writeWalFiles
} from "../../../test/support/storage/wal.ts"
import { recordMarks } from "../../base/coverageMark.ts"
import { crc32 } from "../../base/crc32.ts"
import type { Disk } from "../../base/ports.ts"
import { Prng } from "../../base/prng.ts"
import { SimDisk } from "../../testing/simulator/replica/simDisk.ts"
import { VirtualTime } from "../../testing/simulator/time/virtualTime.ts"
import { type StorageProblem, Wal } from "./wal.ts"

const MAGIC = [...Buffer.from("\xf7QUORBLK", "latin1")]
const makeRecord = (...bytes: Array<number>): Uint8Array => Uint8Array.from(bytes)
const expectProblem = (log: Wal | StorageProblem): StorageProblem => {
  if (log instanceof Wal) throw new Error("opened")
  for (const line of [log.location, log.reason, log.hint]) expect(line).toMatch(/^[^\n]+$/)
  return log
}

describe("crc32", () => {
  it("matches known CRC-32 values", () => {
    const of = (bytes: ReadonlyArray<number>) => crc32(Uint8Array.from(bytes), 0, bytes.length)
    expect(of(new Array(32).fill(0))).toBe(0x190a_55ad)
    expect(of(new Array(32).fill(0xff))).toBe(0xff6c_ab0b)
    expect(of(Array.from({ length: 32 }, (_, at) => at))).toBe(0x9126_7e8a)
    expect(of([...Buffer.from("123456789")])).toBe(0xcbf4_3926)
  })
  it("matches a bitwise implementation at every length and offset, and accepts a seed", () => {
    const bytes = new Prng(1).bytes(290)
    const ends = [...Array(41).keys(), ...Array.from({ length: 40 }, (_, at) => 250 + at)]
    for (let start = 0; start < 9; start++) {
      for (const end of ends.filter((each) => each >= start)) {
        const crc = modelCrc([...bytes.subarray(start, end)])
        expect(crc32(bytes, start, end)).toBe(crc)
        expect(crc32(bytes, start + 3, end, crc32(bytes, start, start + 3))).toBe(
          start + 3 <= end ? crc : crc32(bytes, start, start + 3)
        )
      }
    }
  })
})

describe("Wal file format", () => {
  it("matches the reference model for arbitrary records", () => {
    const random = new Prng(2)
    for (let round = 0; round < 40; round++) {
      const disk = new SteppedDisk()
      const log = openWal(disk, { init: true })
      const records = Array.from({ length: 1 + random.below(6) }, () => {
        const parts = Array.from({ length: random.below(5) }, () =>
          random.chance(400)
            ? MAGIC.slice(0, 5 + random.below(4))
            : [...random.bytes(random.below(9))]
        )
        return parts.flat()
      })
      for (const record of records) log.append(Uint8Array.from(record))
      disk.settle()
      const [first, ...others] = records
      const model = [
        ...modelHeader([...STORE_ID], OWNER, 1, 1),
        ...modelBlock([...STORE_ID], 1, [first!])
      ]
      if (others.length > 0) model.push(...modelBlock([...STORE_ID], 2, others))
      expect([...disk.read("wal-0000000001")]).toEqual(model)
      expect(getReplayed(openWal(new SteppedDisk(disk.snapshot())))).toEqual(records)
    }
  })
  it("round-trips a record that is larger than the maximum piece size", () => {
    const record = new Uint8Array(2 ** 24 + 9)
    record.fill(7)
    record.set(MAGIC, 2 ** 24 - 2)
    const disk = new SteppedDisk()
    openWal(disk, { init: true, segment: 2 ** 25 }).append(record)
    disk.settle()
    // `openWal` would copy the record into an array of numbers, which takes seconds.
    const log = openWithoutReplay(disk) as Wal
    const differences: Array<number> = []
    expect(log.replay((read) => differences.push(Buffer.compare(read, record)))).toBeUndefined()
    expect(differences).toEqual([0])
    expect(log.bytes).toBe(HEADER + 28 + record.length + 3 * 5)
  })
  it("contains the block magic only at the start of a block", () => {
    const files = writeWalFiles([MAGIC, [...MAGIC, ...MAGIC], [1, ...MAGIC, 2]])
    const text = Buffer.from(files.get("wal-0000000001")!).toString("latin1")
    expect(text.split("\xf7QUORBLK").length - 1).toBe(3)
  })
  it("fills segments up to their limit and gives an oversized record its own segment", () => {
    const records = Array.from({ length: 30 }, (_, at) => new Array(at === 11 ? 300 : at).fill(at))
    const files = writeWalFiles(records, HEADER + 156)
    expect([...files.keys()]).toContain("wal-0000000005")
    for (const [name, bytes] of files) {
      if (bytes.length <= HEADER + 156) continue
      expect([name, bytes.length]).toEqual([name, HEADER + 28 + 5 + 300])
    }
    const log = openWal(new SteppedDisk(files))
    expect(getReplayed(log)).toEqual(records)
    expect(log.bytes).toBe([...files.values()].reduce((sum, bytes) => sum + bytes.length, 0))
  })
  it("replays in about one pass, using a single reusable buffer", () => {
    const records = Array.from({ length: 60 }, (_, at) => new Array(200_000).fill(at))
    const files = writeWalFiles(records, 2 ** 21)
    let bytes = 0
    class CountingDisk extends SteppedDisk {
      override readInto(...[name, from, into]: Parameters<Disk["readInto"]>): number {
        const read = super.readInto(name, from, into)
        bytes += read
        return read
      }
    }
    const log = openWithoutReplay(new CountingDisk(files)) as Wal
    const memory = new Set<ArrayBufferLike>()
    expect(log.replay((record) => memory.add(record.buffer))).toBe(undefined)
    expect(memory.size).toBe(1)
    // A block that straddles two reads is partly read twice.
    expect(bytes / log.bytes).toBeLessThan(1.3)
  })
})

describe("Wal group commit", () => {
  it("batches 100 records that arrive during a write into the next write", () => {
    const disk = new SteppedDisk()
    const log = openWal(disk, { init: true })
    const notifications: Array<number> = []
    log.listen({
      onDurable: () => notifications.push(log.durable),
      onFailure: () => notifications.push(-1)
    })
    expect(log.append(makeRecord(0))).toBe(1)
    for (let at = 1; at <= 100; at++) expect(log.append(makeRecord(at))).toBe(at + 1)
    expect([disk.appends, log.appended, log.durable]).toEqual([1, 101, 0])
    disk.finish()
    expect([disk.appends, log.durable, notifications]).toEqual([2, 1, [1]])
    disk.finish()
    expect([disk.appends, log.durable, notifications]).toEqual([2, 101, [1, 101]])
    expect(disk.pending).toEqual([])
  })
  it("defers a record that can wait until the next write or until a sync is requested", () => {
    const disk = new SteppedDisk()
    const log = openWal(disk, { init: true })
    const queue = (byte: number, canWait: boolean): void => {
      log.queue(makeRecord(byte), canWait)
      log.flush()
    }
    queue(1, true)
    expect(disk.appends).toBe(0)
    queue(2, false)
    // This record arrives during the write, and must not trigger another write.
    queue(3, true)
    disk.settle()
    expect([disk.appends, log.durable]).toEqual([1, 2])
    log.requestSync()
    log.flush()
    disk.settle()
    expect([disk.appends, log.durable]).toEqual([2, 3])
  })

  it("starts the next write before notifying the listener of the previous write", () => {
    const disk = new SteppedDisk()
    const log = openWal(disk, { init: true })
    const atDurable: Array<number> = []
    log.listen({ onDurable: () => atDurable.push(disk.appends), onFailure: () => {} })
    log.append(makeRecord(1))
    log.append(makeRecord(2))
    disk.settle()
    expect(atDurable).toEqual([2, 2])
  })
  it("accepts appends from within the listener", () => {
    const disk = new SteppedDisk()
    const log = openWal(disk, { init: true })
    log.listen({
      onDurable: () => log.appended < 5 && log.append(makeRecord(9)),
      onFailure: () => {}
    })
    log.append(makeRecord(1))
    disk.settle()
    expect([log.appended, log.durable, disk.appends]).toEqual([5, 5, 5])
    expect(getReplayed(openWal(disk)).length).toBe(5)
  })
  it("limits each write to one segment and preserves record order", () => {
    const disk = new SteppedDisk()
    const log = openWal(disk, { init: true, segment: HEADER + 256 })
    for (let at = 0; at < 40; at++) log.append(new Uint8Array(20).fill(at))
    disk.settle()
    expect(log.durable).toBe(40)
    for (const bytes of disk.snapshot().values())
      expect(bytes.length).toBeLessThanOrEqual(HEADER + 256)
    expect(getReplayed(openWal(disk)).map(([at]) => at)).toEqual([...Array(40).keys()])
  })
  it("never retries a failed write, and reports the failure once", () => {
    const disk = new SteppedDisk()
    const log = openWal(disk, { init: true })
    const notifications: Array<string> = []
    log.listen({
      onDurable: () => notifications.push("durable"),
      onFailure: (failure) => notifications.push(failure)
    })
    log.append(makeRecord(1))
    disk.settle()
    disk.failure = "no space left on device"
    for (let at = 0; at < 3; at++) log.append(makeRecord(2))
    disk.failure = undefined
    disk.settle()
    const { bytes } = log
    expect([log.append(makeRecord(3)), log.bytes]).toEqual([5, bytes])
    disk.settle()
    expect(notifications).toEqual(["durable", "no space left on device"])
    expect([log.durable, disk.appends, log.failure]).toEqual([1, 2, "no space left on device"])
  })
  it("starts no write after an old segment has failed to be deleted", () => {
    const disk = new SteppedDisk()
    disk.remove = (_, done) => void disk.pending.push(() => done("read-only file system"))
    const log = openWal(disk, { init: true })
    log.checkpoint([makeRecord(100)])
    log.flush()
    disk.finish()
    // The deletion fails while the first record is in flight and the second is queued.
    log.append(makeRecord(1))
    log.append(makeRecord(2))
    disk.finish()
    disk.finish()
    expect([log.failure, disk.pending]).toEqual(["read-only file system", []])
  })
  it("reports a record in parts as durable only after its last part, before later records", () => {
    const disk = new SteppedDisk()
    const log = openWal(disk, { init: true, segment: 1_024 })
    // Two parts fill an eighth of a segment, and so one write.
    log.queueParts([1, 2, 3, 4, 5].map((byte) => new Uint8Array(60).fill(byte)))
    log.queue(makeRecord(6))
    const durableAfterWrite = (): number => {
      log.flush()
      disk.finish()
      return log.durable
    }
    expect(Array.from({ length: 4 }, durableAfterWrite)).toEqual([0, 0, 1, 2])
    expect(getReplayed(openWal(disk)).map(([byte]) => byte)).toEqual([1, 2, 3, 4, 5, 6])
  })
  it("reports full after logBytesMax of new records but still accepts appends", () => {
    const disk = new SteppedDisk()
    const log = openWal(disk, { init: true, max: HEADER + 156 })
    log.append(new Uint8Array(50))
    expect([log.full, log.bytes]).toEqual([false, HEADER + 83])
    log.append(new Uint8Array(100))
    expect([log.full, log.bytes]).toEqual([true, HEADER + 83 + 105])
    disk.settle()
    expect(log.bytes).toBe(HEADER + 83 + 105 + 28)
    expect(openWal(disk, { max: HEADER + 156 }).full).toBe(true)
  })
})

describe("Wal.open", () => {
  it("rejects a missing or empty data directory without init", () => {
    const refused = expectProblem(tryOpenWal(new SteppedDisk()))
    expect(refused.reason).toBe("data directory is empty or missing")
    expect(refused.hint).toContain("replace this node with a new member")
    const disk = new SteppedDisk()
    const log = openWal(disk, { init: true })
    expect([log.wasCreated, log.storeId, log.repairWarning]).toEqual([true, STORE_ID, undefined])
  })
  it("opens an existing data directory with init and keeps its store ID", () => {
    const log = openWal(new SteppedDisk(writeWalFiles([[1]])), {
      init: true,
      storeId: new Uint8Array(16)
    })
    expect([log.wasCreated, log.storeId]).toEqual([false, STORE_ID])
    expect(getReplayed(log)).toEqual([[1]])
  })
  it("ignores unrelated files", () => {
    const files = writeWalFiles([[1]])
    for (const name of ["lost+found", "notes.txt", "wal-0000000002.tmp", "wal-3"]) {
      files.set(name, makeRecord(1))
    }
    expect(getReplayed(openWal(new SteppedDisk(files)))).toEqual([[1]])
  })
  it("rejects a data directory from a different node or group without modifying it", () => {
    const torn = changeFile(writeWalFiles([[1], [2]]), "wal-0000000001", (file) =>
      file.slice(0, -1)
    )
    for (const ours of ['node 2 of group "reg"', 'node 3 of group "other"']) {
      const disk = new SteppedDisk(torn)
      expect(expectProblem(tryOpenWal(disk, { owner: ours, init: true }))).toEqual({
        location: "memory",
        reason: `data directory belongs to node 3 of group "reg", not to ${ours}`,
        hint: `use the data directory of ${ours}`
      })
      expect([disk.snapshot(), disk.truncated]).toEqual([new Map(torn), []])
    }
    const disk = new SteppedDisk()
    const widest = `node 65535 of group "${"g".repeat(64)}"`
    openWal(disk, { init: true, owner: widest })
    expect(expectProblem(tryOpenWal(disk)).reason).toBe(
      `data directory belongs to ${widest}, not to ${OWNER}`
    )
  })
  it("rejects init in a directory with unrelated files, and names one of them", () => {
    for (const name of ["notes.txt", "wal-3", "lock-1"]) {
      const disk = new SteppedDisk(
        new Map([
          ["zebra", makeRecord(1)],
          [name, makeRecord(1)]
        ])
      )
      expect(expectProblem(tryOpenWal(disk, { init: true }))).toEqual({
        location: "memory",
        reason: `cannot initialize the data directory: it contains an unrelated file, ${name}`,
        hint: "use an empty or new directory for each node"
      })
      expect(disk.list()).toEqual([name, "zebra"])
    }
  })
  it.each(["wal-0000000001.tmp", "epochs", "epochs.tmp", "epoch-12", "key.pem", "lost+found"])(
    "initializes a directory that contains only %s",
    (name) => {
      const disk = new SteppedDisk(new Map([[name, makeRecord(1)]]))
      expect(openWal(disk, { init: true }).wasCreated).toBe(true)
    }
  )
  it("does not initialize a directory that it cannot check for unrelated files", () => {
    const disk = new SteppedDisk()
    vi.spyOn(disk, "list")
      .mockReturnValueOnce([])
      .mockImplementationOnce(() => {
        throw new Error("input/output error (EIO)")
      })
    expect(expectProblem(tryOpenWal(disk, { init: true })).reason).toBe("input/output error (EIO)")
    expect(disk.list()).toEqual([])
  })
  it("repeats an initialization that a crash interrupted, but only with init", () => {
    const header = writeWalFiles([]).get("wal-0000000001")!
    for (let cut = 0; cut < header.length; cut++) {
      const zeros = header.slice().fill(0, cut)
      for (const torn of [header.slice(0, cut), zeros].slice(0, cut < HEADER - 3 ? 2 : 1)) {
        const disk = new SteppedDisk(new Map([["wal-0000000001", torn]]))
        expect(expectProblem(tryOpenWal(disk)).reason).toContain("the torn start of a log")
        let log: Wal | undefined
        const hits = recordMarks(() => (log = openWal(disk, { init: true })))
        expect([log!.wasCreated, hits.get("log: initialization was interrupted")]).toEqual([
          true,
          1
        ])
        log!.append(makeRecord(5))
        disk.settle()
        expect(getReplayed(openWal(disk))).toEqual([[5]])
      }
    }
  })
  it("never reinitializes a corrupt directory that contains later segments or records", () => {
    const two = writeWalFiles([new Array(90).fill(1), new Array(90).fill(2)], HEADER + 106)
    const emptied = changeFile(two, "wal-0000000001", () => new Uint8Array(0))
    expect(expectProblem(tryOpenWal(new SteppedDisk(emptied), { init: true })).reason).toContain(
      "corrupt"
    )
    const one = changeFile(writeWalFiles([[1]]), "wal-0000000001", (file) =>
      file.fill(0, 0, HEADER)
    )
    expect(expectProblem(tryOpenWal(new SteppedDisk(one), { init: true })).reason).toContain(
      "corrupt"
    )
  })
  it("resumes a log whose first segment begins with a single-block checkpoint", () => {
    const id = [...STORE_ID]
    const first = [...modelHeader(id, OWNER, 3, 7, 3), ...modelBlock(id, 7, [[100]])]
    const second = [...modelHeader(id, OWNER, 4, 8, 3), ...modelBlock(id, 8, [[1], [2]])]
    const disk = new SteppedDisk(
      new Map([first, second].map((file, i) => [`wal-000000000${3 + i}`, Uint8Array.from(file)]))
    )
    const log = openWal(disk)
    expect(getReplayed(log)).toEqual([[100], [1], [2]])
    log.append(makeRecord(3))
    log.checkpoint([makeRecord(101), makeRecord(102)])
    log.append(makeRecord(4))
    for (let turn = 0; turn < 3; turn++) {
      log.flush()
      disk.settle()
    }
    expect(getReplayed(openWal(disk))).toEqual([[101], [102], [4]])
  })
  it("rejects a newer format version in any segment", () => {
    const files = writeWalFiles([new Array(90).fill(1), new Array(90).fill(2)], HEADER + 106)
    for (const name of files.keys()) {
      const later = changeFile(files, name, (file) => {
        file[11] = 2
        new DataView(file.buffer).setUint32(HEADER - 4, crc32(file, 0, HEADER - 4))
        return file
      })
      expect(expectProblem(tryOpenWal(new SteppedDisk(later)))).toEqual({
        location: `memory/${name}`,
        reason: "unsupported log format version 2 (expected 1)",
        hint: "start the node with the Quorate version that wrote this log"
      })
    }
  })
  it("rejects segments that are missing, renamed or from a different data directory", () => {
    const three = writeWalFiles(
      [1, 2, 3].map((at) => new Array(90).fill(at)),
      HEADER + 106
    )
    expect(three.size).toBe(3)
    const [one, two, last] = [...three.values()] as [Uint8Array, Uint8Array, Uint8Array]
    const files = (...all: Array<Uint8Array | undefined>) =>
      new SteppedDisk(
        new Map(all.flatMap((f, at) => (f === undefined ? [] : [[`wal-000000000${at + 1}`, f]])))
      )
    expect(expectProblem(tryOpenWal(files(undefined, two, last))).reason).toContain(
      "missing segment"
    )
    expect(expectProblem(tryOpenWal(files(one, undefined, last))).reason).toContain(
      "missing segment"
    )
    expect(expectProblem(tryOpenWal(files(one, last, two))).reason).toContain(
      "file name does not match"
    )
    expect(expectProblem(tryOpenWal(files(one, two, two))).reason).toContain(
      "file name does not match"
    )
    const foreign = Uint8Array.from([
      ...modelHeader(new Array(16).fill(9), OWNER, 2, 2),
      ...modelBlock(new Array(16).fill(9), 2, [[1]])
    ])
    expect(expectProblem(tryOpenWal(files(one, foreign))).reason).toContain(
      "different data directory"
    )
    const gap = Uint8Array.from(modelHeader([...STORE_ID], OWNER, 2, 3))
    expect(expectProblem(tryOpenWal(files(one, gap))).reason).toContain("starts at block 3")
  })
  it("reports a disk error with the affected file", () => {
    const broken = (reason: "list" | "read" | "sync" | "truncate" | "create") => {
      const torn = changeFile(writeWalFiles([[1]]), "wal-0000000001", (file) => file.slice(0, -1))
      const disk = new SteppedDisk(reason === "create" ? undefined : torn)
      Object.assign(disk, {
        [reason]: () => {
          throw new Error("input/output error (EIO)")
        }
      })
      return expectProblem(tryOpenWal(disk, { init: true }))
    }
    expect(broken("list").location).toBe("memory")
    for (const reason of ["read", "sync", "truncate", "create"] as const) {
      expect(broken(reason).location).toBe("memory/wal-0000000001")
      expect(broken(reason).reason).toBe("input/output error (EIO)")
    }
  })
  it("replays only records that survive a power cut, after a kill between write and sync", () => {
    for (let seed = 1; seed <= 20; seed++) {
      const timing = { syncMsMax: 1, slowPerMille: 0, slowMsMax: 0 }
      const disk = new SimDisk(new VirtualTime(), new Prng(seed), timing)
      disk.stall(1_000)
      openWal(disk.mount(), { init: true }).append(makeRecord(7))
      expect(disk.unsyncedBytes).toBeGreaterThan(0)
      // The next process finds the record in the page cache, and loses power during the replay.
      const exposed: Array<Array<number>> = []
      const log = openWithoutReplay(disk.mount()) as Wal
      log.replaySteps((record) => exposed.push([...record])).next()
      disk.crash()
      expect([exposed, getReplayed(openWal(disk.mount()))]).toEqual([[[7]], [[7]]])
    }
  })
})

describe("Wal large records", () => {
  it("writes the queued bytes if the caller modifies them and the disk reads them late", () => {
    const random = new Prng(1)
    const disk = new SteppedDisk()
    const log = openWal(disk, { init: true })
    const append = disk.append.bind(disk)
    const writes: Array<() => void> = []
    disk.append = (name, chunks, done) =>
      void writes.push(() => {
        append(name, chunks, () => {})
        done(undefined)
      })
    const expected: Array<number> = []
    for (let i = 0; i < 40; i++) {
      const record = random.bytes(4_096 + random.below(100))
      expected.push(crc32(record, 0, record.length))
      log.append(record)
      record.fill(0)
      if (random.chance(400)) writes.shift()?.()
    }
    while (writes.length > 0) writes.shift()!()
    const replayed: Array<number> = []
    const reopened = openWithoutReplay(disk) as Wal
    reopened.replay((record) => replayed.push(crc32(record, 0, record.length)))
    expect(replayed).toEqual(expected)
  })
})
