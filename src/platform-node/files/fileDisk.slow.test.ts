import { spawn } from "node:child_process"
import { once } from "node:events"
import fs, {
  chmodSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
  writevSync
} from "node:fs"
import { syncBuiltinESMExports } from "node:module"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { fileURLToPath } from "node:url"
import { afterAll, afterEach, describe, expect, it, vi } from "vitest"
import { FileDisk, openFileDisk } from "../../../src/platform-node/files/fileDisk.ts"
import { findExposedPaths } from "../../../test/support/storage/filePermissions.ts"
import { getReplayed, openWal } from "../../../test/support/storage/wal.ts"
import { FILLER } from "../../server/wal/format.ts"
import { type StorageProblem, Wal } from "../../server/wal/wal.ts"

const LOG = "wal-0000000001"
const root = mkdtempSync(join(tmpdir(), "quorate-disk-"))
const disks: Array<FileDisk> = []
let folders = 0
const freshFolder = (): string => join(root, String(++folders))
afterEach(() => {
  vi.restoreAllMocks()
  syncBuiltinESMExports()
  for (const disk of disks.splice(0)) disk.close()
})
afterAll(() => rmSync(root, { recursive: true }))

const diskAt = (directory: string, init = true, inMemory = false): FileDisk => {
  const disk = openFileDisk({ directory, init, inMemory })
  if (!(disk instanceof FileDisk)) throw new Error(`refused: ${disk.reason}`)
  disks.push(disk)
  return disk
}
const expectOpenFailure = (directory: string, init = true): StorageProblem => {
  const disk = openFileDisk({ directory, init })
  if (disk instanceof FileDisk) throw new Error("opened")
  for (const line of [disk.location, disk.reason, disk.hint]) expect(line).toMatch(/^[^\n]+$/)
  return disk
}
const append = (disk: FileDisk, name: string, ...chunks: Array<string>) =>
  new Promise<string | undefined>((ended) => {
    const bytes = chunks.map((chunk) => new Uint8Array(Buffer.from(chunk)))
    disk.append(name, bytes, ended)
  })
const text = (disk: FileDisk, name: string): string => Buffer.from(disk.read(name)).toString()
/** Mocks a function of node:fs, including for modules that use a named import. */
const patch = <K extends "writev" | "writevSync" | "fsync" | "fsyncSync">(
  name: K,
  by: (...args: Array<any>) => void
) => {
  vi.spyOn(fs, name).mockImplementation(by as never)
  syncBuiltinESMExports()
}

describe("FileDisk", () => {
  it.each([false, true])("creates, appends, truncates and lists (inMemory: %s)", async (is) => {
    const disk = diskAt(freshFolder(), true, is)
    disk.create("a", Uint8Array.of(65, 66))
    expect(await append(disk, "a", "cd", "", "ef")).toBe(undefined)
    expect(await append(disk, "b", "new")).toBe(undefined)
    expect(await append(disk, "a", "gh")).toBe(undefined)
    expect([text(disk, "a"), text(disk, "b")]).toEqual(["ABcdefgh", "new"])
    disk.truncate("a", 3)
    expect(await append(disk, "a", "!")).toBe(undefined)
    expect(text(disk, "a")).toBe("ABc!")
    expect(disk.list().filter((name) => !name.startsWith("lock-"))).toEqual(["a", "b"])
    expect(disk.read("a").slice).toBe(Uint8Array.prototype.slice)
  })
  it("overwrites an existing file on create", () => {
    const disk = diskAt(freshFolder())
    disk.create("a", new Uint8Array(9))
    disk.create("a", Uint8Array.of(65))
    expect(text(disk, "a")).toBe("A")
  })
  it("creates files and directories that other users cannot access", async () => {
    const disk = diskAt(freshFolder())
    disk.create("made", Uint8Array.of(65))
    await append(disk, "log", "x")
    const inner = disk.openDirectory("inner")
    await append(inner, "log", "x")
    inner.close()
    expect(disk.list()).toEqual(["inner", "log", "made"])
    expect(findExposedPaths(disk.path)).toEqual([])
  })
  it("removes other users' access to an existing directory but keeps group access", () => {
    const folder = freshFolder()
    mkdirSync(folder)
    chmodSync(folder, 0o755)
    diskAt(folder)
    expect(statSync(folder).mode & 0o777).toBe(0o750)
  })
  it("throws errors with operator-readable messages", () => {
    const disk = diskAt(freshFolder())
    expect(() => disk.read("none")).toThrow(/^no such file or directory \(ENOENT\)$/)
    mkdirSync(join(disk.path, "folder"))
    expect(() => disk.read("folder")).toThrow(/^illegal operation on a directory \(EISDIR\)$/)
    expect(() => disk.truncate("none", 0)).toThrow(/ENOENT/)
  })
  it("reports the reason when an append cannot open its file", async () => {
    const disk = diskAt(freshFolder())
    mkdirSync(join(disk.path, "a"))
    const reason = `${disk.path}/a: illegal operation on a directory (EISDIR)`
    expect(await append(disk, "a", "x")).toBe(reason)
  })
  it("syncs the directory before the first append to a new file", async () => {
    const disk = diskAt(freshFolder())
    const calls: Array<string> = []
    for (const name of ["fsync", "writev"] as const) {
      const real = fs[name] as (...args: Array<any>) => void
      patch(name, (...args) => {
        calls.push(name)
        real(...args)
      })
    }
    for (const file of ["a", "a", "b"]) {
      await append(disk, file, "x")
      calls.push(file)
    }
    // The file is opened for synchronous writes, so it needs no fsync of its own.
    expect(calls).toEqual(["fsync", "writev", "a", "writev", "a", "fsync", "writev", "b"])
  })
  it("preallocates in a separate write, and trims the file before it moves on", async () => {
    const disk = diskAt(freshFolder())
    const start = "a".repeat(40)
    await append(disk, "a", start)
    const { writev } = fs
    const writes: Array<string> = []
    patch("writev", (fd, chunks, at, done) => {
      writes.push(`${chunks[0].length} at ${at}`)
      writev(fd, chunks, at, done)
    })
    for (const chunk of ["bc", "de"]) await append(disk, "a", chunk)
    expect(writes).toEqual(["40 at 40", "2 at 40", "2 at 42"])
    expect(text(disk, "a")).toBe(`${start}bcde`.padEnd(80, String.fromCharCode(FILLER)))
    for (const chunk of [start, "f"]) await append(disk, "b", chunk)
    expect([text(disk, "a"), text(disk, "b").length]).toEqual([`${start}bcde`, 80])
  })
  it("continues after a partial write", async () => {
    const disk = diskAt(freshFolder())
    const { writev } = fs
    patch("writev", (fd, chunks, at, done) => {
      const [first, ...others] = chunks.filter((chunk: Uint8Array) => chunk.length > 0)
      const part = others.length === 0 ? [first.subarray(0, 1)] : [first]
      writev(fd, part, at, done)
    })
    expect(await append(disk, "a", "abc", "", "de", "f")).toBe(undefined)
    expect(await append(disk, "a", "ghi")).toBe(undefined)
    expect(text(disk, "a")).toBe("abcdefghi")
  })
  it("syncs the directory after deleting a file, and ignores a missing file", async () => {
    const disk = diskAt(freshFolder())
    await append(disk, "a", "x")
    const calls: Array<string> = []
    const { fsync } = fs
    patch("fsync", (...args) => {
      calls.push("fsync")
      ;(fsync as (...args: Array<any>) => void)(...args)
    })
    const remove = () => new Promise<string | undefined>((ended) => disk.remove("a", ended))
    expect([await remove(), disk.list(), calls]).toEqual([undefined, [], ["fsync"]])
    expect(await remove()).toBe(undefined)
    mkdirSync(join(disk.path, "b"))
    const failure = await new Promise<string | undefined>((ended) => disk.remove("b", ended))
    expect(failure).toMatch(/^.*\/b: .*\((EISDIR|EPERM)\)$/)
  })
  it("truncates a failed write, so that the next start does not treat it as durable", async () => {
    const disk = diskAt(freshFolder())
    await append(disk, "a", "kept")
    const failure = Object.assign(new Error("EIO: i/o error, writev"), { code: "EIO" })
    patch("writev", (fd, chunks, at, done) => writevSync(fd, chunks, at) && done(failure))
    expect(await append(disk, "a", "lost")).toBe(`${disk.path}/a: i/o error (EIO)`)
    expect(text(disk, "a")).toBe("kept")
    vi.restoreAllMocks()
    const full = new Error("ENOSPC: no space left on device, write")
    const { writev } = fs
    let calls = 0
    patch("writev", (fd, chunks, at, done) =>
      ++calls === 1 ? writev(fd, [chunks[0].subarray(0, 2)], at, done) : done(full)
    )
    expect(await append(disk, "a", "lost")).toContain("no space left on device (ENOSPC)")
    expect([text(disk, "a"), calls]).toEqual(["kept", 2])
  })
  it("continues a partial write and truncates a failed write with inMemory", async () => {
    const disk = diskAt(freshFolder(), true, true)
    const { writevSync } = fs
    patch("writevSync", (fd, chunks, at) => writevSync(fd, [chunks[0].subarray(0, 1)], at))
    expect(await append(disk, "a", "abc", "", "de")).toBe(undefined)
    patch("writevSync", (fd, chunks, at) => {
      writevSync(fd, chunks, at)
      throw new Error("ENOSPC: no space left on device, write")
    })
    expect(await append(disk, "a", "lost")).toContain("no space left on device (ENOSPC)")
    expect(text(disk, "a")).toBe("abcde")
  })
})

describe("openFileDisk", () => {
  it("rejects a path that is not a directory, and a missing directory without init", () => {
    const file = freshFolder()
    writeFileSync(file, "")
    for (const folder of [file, join(file, "below")]) {
      expect(expectOpenFailure(folder)).toEqual({
        location: folder,
        reason: "the data directory path is not a directory",
        hint: "use a different path, or move the file"
      })
    }
    const missing = expectOpenFailure(freshFolder(), false)
    expect(missing.reason).toBe("data directory is empty or missing")
    expect(existsSync(missing.location)).toBe(false)
    expect(expectOpenFailure(join(root, "n".repeat(300))).reason).toBe(
      "name too long (ENAMETOOLONG)"
    )
  })
  it("rejects a lock file that is not empty", () => {
    const folder = freshFolder()
    diskAt(folder).close()
    writeFileSync(join(folder, "lock"), "x".repeat(1_000))
    expect(expectOpenFailure(folder)).toMatchObject({
      location: join(folder, "lock"),
      reason: "invalid lock file: expected an empty file"
    })
  })
  it("reports a system error with its cause and a hint", () => {
    const full = Object.assign(new Error("ENOSPC: no space left on device, open"), {
      code: "ENOSPC"
    })
    vi.spyOn(fs, "writeFileSync").mockImplementation(() => {
      throw full
    })
    syncBuiltinESMExports()
    const { reason, hint } = expectOpenFailure(freshFolder())
    expect(reason).toBe("no space left on device (ENOSPC)")
    expect(hint).toBe("free disk space, but do not delete files in a data directory")
  })
  it("creates missing parent directories and syncs each new entry, but only with init", () => {
    const top = freshFolder()
    const folder = join(top, "a", "data")
    expectOpenFailure(folder, false)
    expect(existsSync(top)).toBe(false)
    const synced: Array<number> = []
    patch("fsyncSync", (fd) => synced.push(fs.fstatSync(fd).ino))
    expect(diskAt(folder).list()).toEqual([])
    expect(synced).toEqual([root, top, join(top, "a")].map((path) => fs.statSync(path).ino))
  })
  it.runIf(existsSync("/proc/self/stat"))("fails if the directory cannot be created", () => {
    expect(expectOpenFailure("/proc/foo").reason).toBe("no such file or directory (ENOENT)")
    expect(expectOpenFailure("/proc/foo/bar").reason).toBe("no such file or directory (ENOENT)")
  })
  it("allows init in a directory that holds only a temporary file from a crash", () => {
    const folder = freshFolder()
    const disk = diskAt(folder)
    writeFileSync(join(folder, "wal-0000000001.tmp"), "")
    expect(disk.list()).toEqual(["wal-0000000001.tmp"])
    openWal(disk, { init: true })
    disk.close()
  })
  it("rejects a second open in the same process until the first is closed", () => {
    const folder = freshFolder()
    const disk = diskAt(folder)
    expect(expectOpenFailure(folder).reason).toBe("data directory is locked by this process")
    disk.close()
    disk.close()
    diskAt(folder)
  })
  it("holds the lock after close until the write in flight has completed", async () => {
    const folder = freshFolder()
    const disk = diskAt(folder)
    const write = append(disk, LOG, "abc")
    disk.close()
    expect(expectOpenFailure(folder).reason).toBe("data directory is locked by this process")
    expect(await write).toBe(undefined)
    expect(text(diskAt(folder), LOG)).toBe("abc")
    expect(await append(disk, LOG, "late")).toBe(`${folder} is closed`)
  })
  it("holds the lock until a later epoch's write in a subdirectory has completed", async () => {
    const folder = freshFolder()
    const disk = diskAt(folder)
    const epoch = disk.openDirectory("epoch-2")
    const write = append(epoch, LOG, "abc")
    disk.close()
    expect(expectOpenFailure(folder).reason).toBe("data directory is locked by this process")
    expect(await write).toBe(undefined)
    expect(await append(epoch, LOG, "late")).toBe(`${epoch.path} is closed`)
    epoch.close()
    await new Promise<void>((resolve) => disk.close(resolve))
  })
  it("leaves a directory unmodified when it has no WAL and cannot be initialized", () => {
    const empty = freshFolder()
    mkdirSync(empty)
    expect(expectOpenFailure(empty, false).reason).toBe("data directory is empty or missing")
    expect(readdirSync(empty)).toEqual([])
    writeFileSync(join(empty, "notes.txt"), "")
    expect(expectOpenFailure(empty, false).reason).toBe("data directory is empty or missing")
    expect(expectOpenFailure(empty).reason).toBe(
      "cannot initialize the data directory: it contains an unrelated file, notes.txt"
    )
    expect(readdirSync(empty)).toEqual(["notes.txt"])
  })
})

describe("FileDisk with several processes", () => {
  const program = fileURLToPath(
    new URL("../../../test/support/programs/walAppender.ts", import.meta.url)
  )
  const start = (folder: string) =>
    spawn(process.execPath, [program, folder], { stdio: ["ignore", "pipe", "pipe"] })

  it("keeps all acknowledged records in order and releases the lock after SIGKILL", async () => {
    const folder = freshFolder()
    let acknowledged = 0
    for (const until of [1, 150, 700]) {
      const child = start(folder)
      const from = acknowledged
      let output = ""
      for await (const chunk of child.stdout) {
        output += chunk
        acknowledged = Number(output.split("\n").at(-2) ?? 0)
        if (acknowledged < from + until) continue
        child.kill("SIGKILL")
      }
      if (child.signalCode === null && child.exitCode === null) await once(child, "exit")
      expect([child.signalCode, acknowledged >= from + until]).toEqual(["SIGKILL", true])
      const disk = diskAt(folder, false)
      const records = getReplayed(openWal(disk))
      disk.close()
      expect(records.length).toBeGreaterThanOrEqual(acknowledged)
      for (const [at, record] of records.entries()) {
        const filler = new Array((at * 37) % 400).fill((at + 1) % 256)
        expect(record).toEqual([0, 0, (at + 1) >> 8, (at + 1) % 256, ...filler])
      }
    }
    expect(readdirSync(folder).length).toBeGreaterThan(2)
  })
  it("keeps the lock after its owner tries to open again, even through a symlink", async () => {
    const folder = freshFolder()
    diskAt(folder)
    const link = freshFolder()
    symlinkSync(folder, link)
    for (const path of [folder, link])
      expect(expectOpenFailure(path).reason).toBe("data directory is locked by this process")
    let output = ""
    for await (const chunk of start(link).stderr) output += chunk
    expect(output).toContain(`: data directory is locked by process ${process.pid}; `)
  })
  it("rejects other processes with the owner's PID until the owner is killed", async () => {
    const folder = freshFolder()
    const child = start(folder)
    await once(child.stdout, "data")
    const refused = expectOpenFailure(folder)
    expect(refused.reason).toBe(`data directory is locked by process ${child.pid}`)
    const second = start(folder)
    let output = ""
    for await (const chunk of second.stderr) output += chunk
    expect(output).toBe(`${refused.location}: ${refused.reason}; ${refused.hint}\n`)
    child.kill("SIGKILL")
    await once(child, "exit")
    expect(openWal(diskAt(folder)) instanceof Wal).toBe(true)
  })
})
