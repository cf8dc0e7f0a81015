/**
 * Covers backup files and the errors of `quorate recover`. Recovery of a running group is tested in
 * test/system/processes/recover.test.ts.
 */
import {
  cpSync,
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync
} from "node:fs"
import { dirname, join } from "node:path"
import { assert, it } from "vitest"
import { unwrapStorage } from "../../cli/epochDirectory.ts"
import { concatAll } from "../../src/base/bytes.ts"
import * as Backup from "../../src/platform-node/Backup.ts"
import { openDirectory } from "../../src/platform-node/files/fileDisk.ts"
import { EpochStore } from "../../src/runtime/host/epochStore.ts"
import { ReplyCache } from "../../src/server/engine/replication/replyCache.ts"
import { encodeMetadataFile } from "../../src/server/wal/metadataFile.ts"
import { encodeState } from "../../src/state/stateCodec.ts"
import { runRecover } from "../support/cli.ts"
import { makeTempDir } from "../support/processes/program.ts"

const folder = () => {
  const path = makeTempDir()
  const [data, out, group] = ["data", "out", "group.json"].map((name) => join(path, name))
  const nodes = [1, 2, 3, 4].map((id) => ({ id, address: `127.0.0.1:${id}` }))
  const write = (change: object) =>
    writeFileSync(
      group!,
      JSON.stringify({ group: "g", faults: "crash", durable: true, nodes, ...change })
    )
  write({})
  const run = (id = "1") =>
    runRecover(["--data-dir", data!, "--out", out!, "--group", group!, "--id", id]).stderr
  return { data: data!, out: out!, group: group!, write, run }
}

it("quorate recover reports invalid input without creating any files", () => {
  const { data, out, write, run } = folder()
  assert.match(run()!, /data: data directory is empty or missing/)
  mkdirSync(data)
  const manifest = { chain: [], opened: 0, live: [], initial: [], ballot: {} }
  const unused = encodeMetadataFile({ ...manifest, requesters: {}, access: {} })
  writeFileSync(join(data, "epochs"), unused)
  assert.match(run()!, /data contains no state; use another member/)
  assert.match(run("7")!, /group "g": unknown node 7; expected one of 1, 2, 3, 4/)
  write({ faults: "byzantine" })
  assert.match(run()!, /not allow trusting a single member; use --backup to start a new group/)
  write({ durable: false })
  assert.match(run()!, /the group is not durable/)
  assert.isFalse(existsSync(out) || existsSync(`${out}.json`))
  mkdirSync(out)
  assert.match(run()!, /the group is not durable/)
  assert.deepEqual(readdirSync(out), [])
  writeFileSync(join(out, "notes.txt"), "")
  assert.match(run()!, /out is not empty \(it contains notes.txt\)/)
})

it("quorate recover restores a backup into an empty volume with a trailing slash", async () => {
  const { out, group } = folder()
  const file = `${out}.backup`
  const state = encodeState([0, new ReplyCache().data, {}])
  await Backup.writeStream(file, { service: "a.v1.B", lane: "slots", index: 7 }, [state])
  mkdirSync(join(out, "lost+found"), { recursive: true })
  const { stdout } = runRecover([
    "--backup",
    file,
    "--out",
    `${out}/`,
    "--group",
    group,
    "--id",
    "1"
  ])
  assert.include(stdout, `--data-dir ${out} --group ${out}.json`)
  assert.includeMembers(readdirSync(out), ["epoch-2", "epochs", "lost+found"])
})

it("quorate recover uses the previous epoch's log if the newest one has no state", async () => {
  const { data, out, group } = folder()
  const [file, older] = [`${out}.backup`, `${out}.older`]
  const state = encodeState([0, new ReplyCache().data, {}])
  await Backup.writeStream(file, { service: "a.v1.B", lane: "slots", index: 7 }, [state])
  const recover = (...args: Array<string>) => runRecover([...args, "--group", group, "--id", "1"])
  recover("--backup", file, "--out", older)
  recover("--data-dir", older, "--out", data)
  // A node has two logs between opening an epoch and finishing the previous one.
  cpSync(join(older, "epoch-2"), join(data, "epoch-2"), { recursive: true })
  const store = unwrapStorage(EpochStore.open(openDirectory(data), "g"))
  store.save({ ...store.manifest, live: [store.manifest.root!, ...store.manifest.live] })
  const run = (name: string) => recover("--data-dir", data, "--out", `${out}.${name}`).stdout
  assert.include(run("intact"), "Progress: epoch 1000, slots 1 to 7")

  const segment = join(data, "epoch-1000", "wal-0000000001")
  const expected = /Progress: epoch 2, slots 1 to 7\n\nWarning: the writes of epoch 1000 are lost: /
  writeFileSync(segment, readFileSync(segment).fill(1, 0, 8))
  assert.match(run("corrupt")!, expected)
  rmSync(segment)
  assert.match(run("missing")!, expected)
})

it("quorate recover reports a corrupt byte anywhere in a backup as corruption", async () => {
  const { out, group } = folder()
  const file = `${out}.backup`
  const state = encodeState([0, new ReplyCache().data, "a".repeat(2 ** 21)])
  await Backup.writeStream(file, { service: "a.v1.B", lane: "slots", index: 7 }, [state])
  const bytes = readFileSync(file)
  for (let at = bytes.indexOf("service"); at < 120; at += 3) {
    writeFileSync(file, bytes.with(at, bytes[at]! ^ 1))
    const { stderr } = runRecover(["--backup", file, "--out", out, "--group", group, "--id", "1"])
    assert.include(stderr, "the file is corrupt", `byte ${at}`)
    assert.isFalse(existsSync(out))
  }
})

const read = (file: string) => {
  const { header, state } = Backup.open(file)
  return { ...header, state: concatAll([...state]) }
}

it("Backup.open rejects an unknown format version", () => {
  const file = join(makeTempDir(), "backup")
  Backup.writeFile(file, ['{"format":2}\n'])
  assert.throws(() => read(file), "unsupported backup format version 2 (expected 1)")
  Backup.writeFile(file, ['{"key":"YQ=="}\n'])
  assert.throws(() => read(file), "the file is corrupt or is not a backup")
})

it("Backup round-trips, preserves symlinks and devices, and detects corruption", async () => {
  const file = join(makeTempDir(), "backup")
  const state = new Uint8Array(100_000).map((_, i) => i)
  const header = { service: "a.v1.B", lane: "slots", index: 7 }
  await Backup.writeStream(file, header, [state])
  assert.deepStrictEqual(read(file), { ...header, state })
  assert.strictEqual(statSync(file).mode & 0o077, 0, "no other user can read it")
  const link = `${file}.latest`
  symlinkSync(file, link)
  assert.isTrue(await Backup.writeStream(link, header, [state]))
  assert.isTrue(lstatSync(link).isSymbolicLink())
  // When run as root, an atomic rename would replace the device for the whole machine.
  assert.isFalse(await Backup.writeStream("/dev/null", header, [state]))
  assert.isTrue(lstatSync("/dev/null").isCharacterDevice())
  const bytes = readFileSync(file)
  bytes[bytes.length - 5]! ^= 1
  writeFileSync(file, bytes)
  assert.throws(() => read(file), "the file is corrupt or is not a backup; use a different backup")
})

it("AtomicFileWriter keeps a backup intact when an overlapping backup fails", () => {
  const file = join(makeTempDir(), "backup")
  const [first, second] = [new Backup.AtomicFileWriter(file), new Backup.AtomicFileWriter(file)]
  first.write("complete")
  first.commit()
  second.write("partial")
  second.abort()
  assert.strictEqual(readFileSync(file, "utf8"), "complete")
  assert.deepEqual(readdirSync(dirname(file)), ["backup"])
})
