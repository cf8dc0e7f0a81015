import { lstatSync, readdirSync, readFileSync, rmSync, statSync, symlinkSync } from "node:fs"
import { dirname, join } from "node:path"
import { expect, it } from "vitest"
import { makeTempDir } from "../../test/support/processes/program.ts"
import { AtomicFileWriter, type BackupHeader, encodeHeader, openBackup } from "./Backup.ts"

const HEADER: BackupHeader = {
  id: "a",
  timeMs: 1,
  service: "a.v1.B",
  lane: "slots",
  index: 7,
  group: { name: "g", faults: "crash", stateBytesMax: 2 ** 28 }
}

const write = (file: string, ...parts: ReadonlyArray<string | Uint8Array>): boolean => {
  const writer = new AtomicFileWriter(file)
  for (const part of parts) writer.write(part)
  writer.appendChecksum()
  return writer.commit()
}

it("openBackup returns the header and the state of a file that only its owner can read", () => {
  const file = join(makeTempDir(), "backup")
  const state = Buffer.alloc(3_000_000, "state\n")
  write(file, encodeHeader(HEADER), state)
  const { header, readState } = openBackup(file)
  expect(header).toEqual(HEADER)
  expect(Buffer.concat([...readState()]).equals(state)).toBe(true)
  expect(statSync(file).mode & 0o077).toBe(0)
})

it("openBackup rejects an unknown format version, and a file that it cannot read twice", () => {
  const file = join(makeTempDir(), "backup")
  write(file, '{"format":2}\n')
  expect(() => openBackup(file)).toThrow("unsupported backup format version 2 (expected 1)")
  write(file, '{"format":1,"id":"a"}\n')
  expect(() => openBackup(file)).toThrow("unknown backup header; use the version of Quorate")
  write(file, encodeHeader({ ...HEADER, compression: "zstd" } as BackupHeader))
  expect(() => openBackup(file)).toThrow("unknown backup header")
  write(file, "not JSON\n")
  expect(() => openBackup(file)).toThrow("is not a backup")
  expect(() => openBackup("/dev/null")).toThrow("expected a regular file")
})

it("AtomicFileWriter preserves symbolic links and devices", () => {
  const file = join(makeTempDir(), "backup")
  write(file, "old")
  symlinkSync(file, `${file}.latest`)
  expect(write(`${file}.latest`, "new")).toBe(true)
  expect(readFileSync(file, "utf8")).toMatch(/^new/)
  // When run as root, an atomic rename would replace the device for the whole machine.
  expect(write("/dev/null", "new")).toBe(false)
  expect(lstatSync("/dev/null").isCharacterDevice()).toBe(true)
})

it("AtomicFileWriter keeps a backup intact when an overlapping backup fails", () => {
  const file = join(makeTempDir(), "backup")
  const [first, second] = [new AtomicFileWriter(file), new AtomicFileWriter(file)]
  first.write("complete")
  first.commit()
  second.write("partial")
  second.abort()
  expect([readdirSync(dirname(file)), readFileSync(file, "utf8")]).toEqual([["backup"], "complete"])
})

it("AtomicFileWriter.abort closes the file, even if the file has been deleted", () => {
  const directory = makeTempDir()
  const writer = new AtomicFileWriter(join(directory, "backup"))
  for (const name of readdirSync(directory)) rmSync(join(directory, name))
  writer.abort()
  expect(() => writer.write("late")).toThrow("EBADF")
})
