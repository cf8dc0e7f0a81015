import { expect, it } from "vitest"
import { openWal, openWithoutReplay, SteppedDisk } from "../../../test/support/storage/wal.ts"
import { concatAll } from "../../base/bytes.ts"
import { Prng } from "../../base/prng.ts"
import { runToEnd } from "../../base/runToEnd.ts"
import { makeBlob } from "../../state/blob.ts"
import { encodeState } from "../../state/stateCodec.ts"
import type { WalEntry } from "../engine/types/walRecord.ts"
import { replayWal } from "../replicaCore.ts"
import { encodeStateFile, openStateFile, type ReadFile, readStateFile } from "./inheritedState.ts"
import { encodeRecord } from "./recordCodec.ts"
import type { Wal } from "./wal.ts"

const blob = makeBlob(encodeState([new Prng(1).bytes(200), "x".repeat(100)]), 64)
const identity = { protocol: 7, digest: blob.digest, length: blob.length }
const FILE = concatAll(encodeStateFile(blob.manifest, [blob.slice(0, 10), blob.slice(10, 400)]))

const toReader =
  (file: Uint8Array): ReadFile =>
  (_, from, length) => {
    const into = new Uint8Array(length)
    into.set(file.subarray(from, from + length))
    return into
  }
const read = (file: Uint8Array) => concatAll([...readStateFile(toReader(file), identity)])

it("a state file returns the snapshot that was written", () => {
  const { manifest, bytes } = openStateFile(toReader(FILE), identity)
  expect([manifest, bytes, read(FILE)]).toEqual([blob.manifest, blob.bytes, blob.bytes])
})

it("readStateFile reports any changed byte and any truncation as data loss", () => {
  const dataLoss = expect.objectContaining({ dataLoss: true })
  for (const [at, byte] of FILE.entries()) {
    expect(() => read(FILE.with(at, byte ^ 1))).toThrow(dataLoss)
    expect(() => read(FILE.subarray(0, at))).toThrow(dataLoss)
  }
})

/** Creates a log that is about to write the state and the record that refers to it. */
const inherit = () => {
  const disk = new SteppedDisk()
  const log = openWal(disk, { init: true })
  log.writeStateFiles([{ name: "state-7", chunks: [FILE] }])
  log.append(encodeRecord({ entries: [{ kind: "inherited", lane: "a", index: 9, ...identity }] }))
  return { disk, log }
}
const replay = (disk: SteppedDisk) => {
  const entries: Array<WalEntry> = []
  const log = openWithoutReplay(disk) as Wal
  const problem = runToEnd(replayWal(log, (record) => entries.push(...record.entries)))
  return { log, entries, problem }
}
const finishWrites = (disk: SteppedDisk, log: Wal): void => {
  disk.settle()
  log.flush()
  disk.settle()
}

it("a log writes its first record only once the state is durable", () => {
  const { disk, log } = inherit()
  expect(disk.appends).toBe(1)
  finishWrites(disk, log)
  const { entries } = replay(disk)
  expect(entries.at(-1)).toMatchObject({ kind: "installed", lane: "a", index: 9 })
  expect(concatAll(entries.flatMap((it) => (it.kind === "part" ? it.body : [])))).toEqual(
    blob.bytes
  )
})

it("a log whose state file is missing is rejected", () => {
  const { disk, log } = inherit()
  finishWrites(disk, log)
  disk.remove("state-7", () => {})
  disk.settle()
  expect(replay(disk).problem?.location).toMatch(/state-7$/)
})

it("a log whose first record is corrupt is rejected, although that looks like a torn write", () => {
  const { disk, log } = inherit()
  finishWrites(disk, log)
  disk.truncate("wal-0000000001", disk.read("wal-0000000001").length - 1)
  for (let starts = 0; starts < 2; starts++)
    expect(replay(disk).problem).toMatchObject({ dataLoss: true })
})

it("a log keeps the state file until a checkpoint has replaced it, even after a restart", () => {
  const { disk, log: first } = inherit()
  finishWrites(disk, first)
  const { log } = replay(disk)
  const drop = () => {
    log.dropStateFiles()
    disk.settle()
    return disk.list().includes("state-7")
  }
  expect([log.checkpointDue, drop()]).toEqual([true, true])
  log.checkpoint([encodeRecord({ entries: [] })])
  log.flush()
  log.dropStateFiles()
  expect(disk.list()).toContain("state-7")
  disk.settle()
  expect([log.checkpointDue, drop()]).toEqual([false, false])
})
