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
  renameSync,
  rmSync,
  writeFileSync
} from "node:fs"
import { join } from "node:path"
import { Effect } from "effect"
import { Paxos, paxos } from "quorate/paxos"
import { assert, it } from "vitest"
import { submit } from "../../apps/paxos/kv/client.ts"
import { put } from "../../apps/paxos/kv/commands.ts"
import { store } from "../../apps/paxos/kv/store.ts"
import { unwrapStorage } from "../../cli/epochDirectory.ts"
import { epaxos } from "../../examples/epaxos/epaxos.ts"
import { openDirectory } from "../../src/platform-node/files/fileDisk.ts"
import { generateKey } from "../../src/platform-node/keys/nodeKeys.ts"
import { EpochStore } from "../../src/runtime/host/epochStore.ts"
import { encodeMetadataFile } from "../../src/server/wal/metadataFile.ts"
import { runQuorate, runRecover } from "../support/cli.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { makeTempDir } from "../support/processes/program.ts"
import { Bracha, ReliableBroadcast } from "../support/protocols/services.ts"
import { makeChangingGroup } from "../support/sockets/changingGroup.ts"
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
  const manifest = { chain: [], opened: 0, live: [], disconnected: [], initial: [], ballot: {} }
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
  const epochs = unwrapStorage(EpochStore.open(openDirectory(data), name))
  epochs.save({ ...epochs.manifest, live: [epochs.manifest.root!, ...epochs.manifest.live] })
  const run = (name: string) => recover("--data-dir", data, "--out", `${out}.${name}`).stdout
  assert.include(run("intact"), "Progress: epoch 1000, slots 1 to 7")

  const previous = join(data, "epoch-2", "wal-0000000001")
  renameSync(previous, `${out}.wal`)
  const unknown = "an unknown number in epoch 2: "
  assert.include(recover("--data-dir", data, "--out", `${out}.stopped`).stderr, unknown)
  assert.include(
    recover("--data-dir", data, "--out", `${out}.gap`, "--drop-effects").stdout,
    unknown
  )
  renameSync(`${out}.wal`, previous)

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

const setUpSurvivor = async () => {
  const test = await makeChangingGroup({})
  const { group } = test
  const out = join(group.folder, "recovered")
  const recover = async (...flags: Array<string>) => {
    for (const id of group.ids) await group.stop(id)
    const member = ["--group", group.groupFile, "--id=1"]
    return runRecover([...member, "--data-dir", group.dataDir(1), "--out", out, ...flags])
  }
  return { ...test, out, recover }
}

it.each([
  ["a sequence for each member", epaxos(), /EPaxos has no "reconfigurable" state machine; restart/],
  ["no state machine", Bracha, /no state machine; run this node until it has no pending Effects/]
])("quorate recover refuses a protocol with %s", async (_, protocol, refusal) => {
  const { group, start, recover, out } = await setUpSurvivor()
  await start(1, group.config, protocol)
  assert.match((await recover("--drop-effects")).stderr, refusal)
  assert.isFalse(existsSync(out) || existsSync(`${out}.json`))
})

it("quorate recover drops pending Effects only if it is told to, and counts gaps", async () => {
  const { group, start, connect, recover, out, readMetrics } = await setUpSurvivor()
  const attempts: Array<number> = []
  let hasVoted = false
  const stuck = ReliableBroadcast.protocol({
    broadcast: ({ message, forward }) => {
      hasVoted ||= message.text === "undecided"
      return forward.echo(message)
    },
    echo: {
      agreed: ({ self }) =>
        Effect.andThen(
          Effect.sync(() => attempts.push(self)),
          Effect.never
        )
    },
    ready: () => []
  })
  for (const id of group.ids) await start(id, group.config, paxos(store), stuck)
  const client = connect(ReliableBroadcast.layer, group.config)
  client.runFork(ReliableBroadcast.use((it) => it.broadcast({}, LONG_TIMEOUT)))
  await eventually(() => attempts.includes(1))
  // This call has only the survivor's vote.
  for (const id of [2, 3]) await group.stop(id)
  client.runFork(ReliableBroadcast.use((it) => it.broadcast({ text: "undecided" }, LONG_TIMEOUT)))
  await eventually(() => hasVoted)
  assert.match((await recover()).stderr, /never add members again, because rb.v1.ReliableBroadcast/)

  await start(1, group.config, paxos(store))
  const listed = /pending Effects.*:\s+call \w+\/1: \S*Echo/
  const { stderr } = await recover()
  assert.match(stderr, listed)
  assert.include(stderr, "pass --drop-effects")
  assert.isFalse(existsSync(out))
  assert.match((await recover("--drop-effects")).stdout, listed)
  rmSync(group.dataDir(1), { recursive: true })
  cpSync(out, group.dataDir(1), { recursive: true })
  attempts.length = 0
  const recovered = JSON.parse(readFileSync(`${out}.json`, "utf8"))
  const node = await start(1, recovered, paxos(store), stuck)
  await eventually(() => node.clients() !== undefined)
  assert.deepEqual(attempts, [])
  // One gap is the dropped Effect, and the other stands for the undecided calls.
  assert.match(readMetrics(), /gaps_total\{[^}]*\} 2\n.*table="pendingEffects"\} 0\n/s)
})

it("quorate recover keeps the gap of a discarded Effect, and does not revive it", async () => {
  const { group, start, connect, recover, out, readMetrics } = await setUpSurvivor()
  const attempts: Array<number> = []
  const stuck = ReliableBroadcast.protocol({
    broadcast: ({ message, forward }) => forward.echo(message),
    echo: {
      agreed: ({ self, reply }) =>
        Effect.suspend(() => {
          attempts.push(self)
          return self === 1 ? Effect.never : Effect.succeed(reply({}))
        })
    },
    ready: () => []
  })
  const calls = (...args: Array<string>) =>
    runQuorate(["calls", ...args, "--data-dir", group.dataDir(1)])
  for (const id of group.ids) await start(id, group.config, paxos(store), stuck)
  const client = connect(ReliableBroadcast.layer, group.config)
  await client.runPromise(ReliableBroadcast.use((it) => it.broadcast({}, LONG_TIMEOUT)))
  await eventually(() => attempts.includes(1))
  // Without a quorum, the node cannot end the call yet.
  for (const id of group.ids) await group.stop(id)
  await start(1, group.config, paxos(store), stuck)
  await calls("discard", (await calls("list")).stdout.split(" ")[0]!)
  await start(1, group.config, paxos(store))
  assert.strictEqual((await recover()).code, 0)
  rmSync(group.dataDir(1), { recursive: true })
  cpSync(out, group.dataDir(1), { recursive: true })
  const node = await start(1, JSON.parse(readFileSync(`${out}.json`, "utf8")), paxos(store), stuck)
  await eventually(() => node.clients() !== undefined)
  assert.strictEqual((await calls("list")).stdout, "0 open calls\n")
  // The discard, the end of its call, and the calls that only the lost members have decided.
  assert.match(readMetrics(), /gaps_total\{[^}]*\} 3\n/)
})

it("quorate recover omits the keys that were removed from the group file", async () => {
  const { group, start, makeFile, connect } = await makeChangingGroup({ size: 1 })
  const [kept, removed] = [group.makeKey("kept"), group.makeKey("removed")]
  const file = makeFile(1, [1], { clients: [kept, removed], operators: [removed] })
  await start(1, file, paxos(store))
  const client = connect(Paxos.layer, file, group.keyFile("kept"))
  await client.runPromise(submit(put("key", "value"), LONG_TIMEOUT))
  await group.stop(1)
  const edited = group.copyGroupFile({ ...file, clients: [kept], operators: [] })
  const { out } = folder()
  runRecover(["--data-dir", group.dataDir(1), "--out", out, "--group", edited, "--id", "1"])
  const { clients, operators } = JSON.parse(readFileSync(`${out}.json`, "utf8"))
  assert.deepEqual([clients, operators], [[kept], []])
})
