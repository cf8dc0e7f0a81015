/**
 * Covers the errors of `quorate recover`. backup.test.ts restores running groups, and
 * test/system/processes/recover.test.ts recovers one from a survivor.
 */
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync
} from "node:fs"
import { join } from "node:path"
import { assert, it } from "vitest"
import { unwrapStorage } from "../../cli/epochDirectory.ts"
import { openDirectory } from "../../src/platform-node/files/fileDisk.ts"
import { generateKey } from "../../src/platform-node/keys/nodeKeys.ts"
import { EpochStore } from "../../src/runtime/host/epochStore.ts"
import { encodeMetadataFile } from "../../src/server/wal/metadataFile.ts"
import { runRecover } from "../support/cli.ts"
import { makeTempDir } from "../support/processes/program.ts"
import { BACKUP_TIME, writeBackup } from "../support/storage/backupFile.ts"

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

it("quorate recover restores a backup into an empty volume with a trailing slash", () => {
  const { out, group } = folder()
  writeBackup(`${out}.backup`)
  mkdirSync(join(out, "lost+found"), { recursive: true })
  const member = ["--group", group, "--id=1", "--time", BACKUP_TIME]
  const { stdout } = runRecover(["--backup", `${out}.backup`, "--out", `${out}/`, ...member])
  assert.include(stdout, `--data-dir ${out} --group ${out}.json`)
  assert.includeMembers(readdirSync(out), ["epoch-2", "epochs", "lost+found"])
})

it("quorate recover --backup reports invalid flags without creating any files", () => {
  const { out, group, write } = folder()
  const file = `${out}.backup`
  writeBackup(file, {}, { faults: "byzantine" })
  const run = (...flags: Array<string>) =>
    runRecover(["--backup", file, "--out", out, ...flags]).stderr
  const restore = (...flags: Array<string>) => run("--group", group, "--id=1", ...flags)
  assert.include(run(), "expected either --address, or --group and --id")
  assert.include(run("--address", "nowhere"), 'invalid address "nowhere" in --address')
  assert.include(run("--address", "127.0.0.1:1"), "too few nodes for a Byzantine cluster")
  assert.include(run("--group", group, "--id=7"), 'unknown node 7 in group "g"')
  assert.match(restore(), /^missing --time: .* the current time, \d{4}-\S+Z\n$/)
  for (const time of [
    "2026-01-31T09:30:00Z",
    "now",
    "2026-02-01",
    "2026-13-01T00:00:00Z",
    "2926-02-01T00:00:00Z"
  ])
    assert.include(restore("--time", time), `invalid time "${time}"`)
  const earlier = new Date(Date.parse(BACKUP_TIME) - 1).toISOString()
  assert.include(restore("--time", earlier), "precedes the backup")
  write({ f: 0, nodes: [{ id: 1, address: "127.0.0.1:1", key: generateKey().publicKey }] })
  assert.include(restore(), "does not hold the key of node 1; create a new group")
  assert.isFalse(existsSync(out) || existsSync(`${out}.json`))
})

it("quorate recover uses the previous epoch's log if the newest one has no state", () => {
  const { data, out, group } = folder()
  const [file, older] = [`${out}.backup`, `${out}.older`]
  writeBackup(file)
  runRecover(["--backup", file, "--out", older, "--group", group, "--id=1", "--time", BACKUP_TIME])
  const recover = (...args: Array<string>) =>
    runRecover([...args, "--group", `${older}.json`, "--id=1"])
  recover("--data-dir", older, "--out", data)
  // A node has two logs between opening an epoch and finishing the previous one.
  cpSync(join(older, "epoch-2"), join(data, "epoch-2"), { recursive: true })
  const name = JSON.parse(readFileSync(`${older}.json`, "utf8")).group
  const store = unwrapStorage(EpochStore.open(openDirectory(data), name))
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

it("quorate recover rejects a corrupt or truncated backup without creating any files", () => {
  const { out } = folder()
  const file = `${out}.backup`
  writeBackup(file, "a".repeat(2 ** 21))
  const bytes = readFileSync(file)
  const restore = () => runRecover(["--backup", file, "--out", out, "--address", "127.0.0.1:1"])
  const stderr = `${file}: the file is corrupt or is not a backup; use a different backup\n`
  for (const at of [0, 20, bytes.indexOf("\n") + 4, 2 ** 20, bytes.length - 5]) {
    for (const damaged of [bytes.with(at, bytes[at]! ^ 1), bytes.subarray(0, at)]) {
      writeFileSync(file, damaged)
      assert.deepEqual(restore(), { code: 1, stdout: "", stderr }, `byte ${at}`)
      assert.isFalse(existsSync(out))
    }
  }
})
