/**
 * Tests the startup checks of `quorate-kv serve`. A replica that cannot start must explain why in
 * one line, and a replica that repairs a torn write must log the repair.
 */

import { spawnSync } from "node:child_process"
import {
  appendFileSync,
  cpSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync
} from "node:fs"
import { join } from "node:path"
import { assert, it } from "vitest"
import { writeDataDir } from "../../../src/platform-node/dataDirectory.ts"
import { PaxosCluster } from "../../support/processes/paxosCluster.ts"
import { KV } from "../../support/processes/processGroup.ts"
import { makeTempDir, type Program, runSource } from "../../support/processes/program.ts"
import { removePreallocated } from "../../support/storage/preallocated.ts"

/** Asserts that a program fails with a one-line error, and returns that line. */
const getRejection = async (program: Program): Promise<string> => {
  const { code, stdout, stderr } = await program.ended
  assert.strictEqual(stdout, "")
  assert.match(stderr, /^[^\n]+\n$/)
  assert.strictEqual(code, 1)
  return stderr.trimEnd()
}

/** Returns a command prefix that runs a program in new namespaces, as a container would. */
const container = (...options: ReadonlyArray<string>): ReadonlyArray<string> => [
  "unshare",
  "--user",
  "--map-root-user",
  "--pid",
  "--fork",
  "--kill-child",
  ...options
]
const canRun = ([command, ...args]: ReadonlyArray<string>): boolean =>
  spawnSync(command!, [...args, "true"]).status === 0
/** Some containers forbid nested namespaces, so tests probe these prefixes with `canRun`. */
const ISOLATED = container("--mount-proc")
const MOUNTING = container("--mount")

const KEYS =
  "group, faults, durable, nodes, f, epoch, quorums, learners, agree, allowStalls, security, " +
  "clients, operators, thresholdKeys, allowAnonymous, transport, stateBytesMax, $schema"
const GOOD = {
  group: "kv",
  faults: "crash",
  durable: true,
  nodes: [1, 2, 3].map((id) => ({ id, address: `127.0.0.1:${7000 + id}` }))
}
const [first, second] = GOOD.nodes

it.each([
  ["an unknown key", { ...GOOD, fault: "crash" }, `unknown key "fault"; expected one of ${KEYS}`],
  [
    "a non-loopback address and no keys",
    { ...GOOD, nodes: [first, second, { id: 3, address: "10.0.0.1:7003" }] },
    "missing node keys: node 3 has the non-loopback address 10.0.0.1:7003, " +
      "so links default to encrypted; " +
      "generate keys with npx quorate keygen --from FILE --out DIR"
  ]
])("quorate-kv serve rejects a group file with %s", async (_, group, line) => {
  const folder = makeTempDir()
  writeFileSync(join(folder, "group.json"), JSON.stringify(group))
  const args = ["serve", "--group", "group.json", "--id", "1", "--data-dir", "data"]
  const program = runSource(KV, args, { cwd: folder })
  assert.strictEqual(await getRejection(program), `group.json: ${line}`)
  assert.deepEqual(readdirSync(folder), ["group.json"])
})

it("quorate-kv serve rejects an unknown node ID before creating any file", async () => {
  const cluster = await PaxosCluster.make()
  const line = await getRejection(cluster.run(4))
  assert.strictEqual(
    line,
    `${cluster.groupFile}: unknown node 4 in group "paxos-kv"; expected one of 1, 2, 3`
  )
  assert.notInclude(readdirSync(cluster.folder), "data-4")
})

it("quorate-kv serve reports a missing flag in one line and exits with code 2", async () => {
  const { code, stderr } = await runSource(KV, ["serve", "--group", "group.json"]).ended
  const expected = "missing --id or --data-dir: pass both, or set QUORATE_NODES; try --help\n"
  assert.strictEqual(stderr, expected)
  assert.strictEqual(code, 2)
})

it("quorate-kv serve rejects an uninitialized or locked data directory", async () => {
  const cluster = await PaxosCluster.make()
  const data = cluster.dataDir(1)
  const empty = /data-1: data directory is empty or missing; check the path and the mount; /
  const key = readFileSync(cluster.keyFile(1), "utf8")
  cluster.loseDisk(1)
  assert.match(await getRejection(cluster.run(1)), empty)
  assert.notInclude(readdirSync(cluster.folder), "data-1")
  mkdirSync(data)
  assert.match(await getRejection(cluster.run(1)), empty)
  assert.deepEqual(readdirSync(data), [])
  writeDataDir(data, key)
  assert.match(await cluster.start(1), /\(created\)$/)
  const twice = await getRejection(cluster.run(1))
  assert.match(twice, /is locked by process \d+; stop that process first, or give each node /)
  const args = ["serve", "--group", cluster.groupFile, "--id", "1", "--data-dir", data]
  const apart = await getRejection(
    runSource(KV, args, { within: canRun(ISOLATED) ? ISOLATED : [] })
  )
  assert.match(apart, /: data directory is locked by (another )?process/)
  await cluster.kill(1)
  assert.match(await cluster.start(1), /node 1: group /)
})

it.runIf(canRun(MOUNTING))("quorate-kv serve reports a full disk as ENOSPC", async () => {
  const cluster = await PaxosCluster.make()
  const disk = makeTempDir()
  const mount = `mount -t tmpfs -o size=64k tmpfs "$0" && cp -r ${cluster.dataDir(1)} "$0/data"`
  const fill = `${mount} && { cat /dev/zero > "$0/fill"; exec "$@"; }`
  const args = [
    "serve",
    "--group",
    cluster.groupFile,
    "--id",
    "1",
    "--data-dir",
    join(disk, "data")
  ]
  const within = [...MOUNTING, "sh", "-c", `${fill} 2>&1`, disk]
  const { stdout } = await runSource(KV, args, { within }).ended
  assert.match(stdout, /data\S*: no space left on device \(ENOSPC\); free disk space, /)
})

it("quorate-kv serve fails when its port is in use", async () => {
  const cluster = await PaxosCluster.make()
  const copy = join(cluster.folder, "copy")
  cpSync(cluster.dataDir(1), copy, { recursive: true })
  await cluster.start(1)
  const args = ["serve", "--group", cluster.groupFile, "--id", "1", "--data-dir", copy]
  const line = await getRejection(runSource(KV, args))
  assert.match(
    line,
    /^node 1, address 127\.0\.0\.1:\d+: address already in use; stop the process .*, or /
  )
})

it("quorate-kv serve rejects another node's data directory and names its owner", async () => {
  const cluster = await PaxosCluster.make()
  await cluster.start(3)
  await cluster.program(3).stop("SIGTERM")
  const key = readFileSync(cluster.keyFile(2))
  cpSync(cluster.dataDir(3), cluster.dataDir(2), { recursive: true })
  const wrongKey = "key mismatch: this is the key of node 3; use the key and the data directory of"
  assert.include(await getRejection(cluster.run(2)), wrongKey)
  writeFileSync(cluster.keyFile(2), key)
  const wrong =
    `${cluster.dataDir(2)}: data directory belongs to node 3 of group "paxos-kv", ` +
    "not to node 2 of " +
    'group "paxos-kv"; use the data directory of node 2 of group "paxos-kv"'
  assert.strictEqual(await getRejection(cluster.run(2)), wrong)
  assert.match(await cluster.start(3), /node 3: group paxos-kv, /)
})

it("a node with an empty or stale data directory halts until the latest is restored", async () => {
  const cluster = await PaxosCluster.make()
  const [stale, empty] = [cluster.dataDir(1), cluster.dataDir(3)]
  const backup = join(cluster.folder, "backup")
  const newest = join(cluster.folder, "newest")
  // Node 2 detects a stale peer only if it has logged that peer's messages. Stopping the other
  // peer forces that exchange. It takes several writes, because a receipt is logged one entry late.
  const write = async (...values: ReadonlyArray<number>): Promise<void> => {
    const client = cluster.client()
    for (const value of values) assert.strictEqual(await client.execute(`put a ${value}`), "ok")
  }
  await cluster.startAll()
  await cluster.kill(1)
  cpSync(stale, backup, { recursive: true })
  await write(0, 1, 2)
  await cluster.kill(3)
  await cluster.start(1)
  await write(3, 4, 5)
  await cluster.killAll()

  await cluster.start(2)
  renameSync(stale, newest)
  cpSync(backup, stale, { recursive: true })
  const key = readFileSync(cluster.keyFile(3), "utf8")
  rmSync(empty, { recursive: true })
  // With a copy of the key, only the peers can tell that this directory is not the original one.
  writeDataDir(empty, key)
  const missing = "has received message \\d+ from node [13], whose log ends at \\d+; restore the"
  const exits = [
    { program: cluster.run(1), evidence: missing },
    // The empty directory also has a new store ID, and either peer may be the first to object.
    { program: cluster.run(3), evidence: `(${missing}|\\S+ expects another log; check that)` }
  ]
  for (const { program, evidence } of exits) {
    const { code, stderr } = await program.ended
    assert.strictEqual(code, 1)
    assert.match(
      stderr,
      new RegExp(`halted: data directory is empty or stale: node \\d ${evidence}`)
    )
  }

  rmSync(stale, { recursive: true })
  renameSync(newest, stale)
  await cluster.start(1)
  assert.strictEqual(await cluster.client().execute("get a"), "5")
})

/** Runs commands on a cluster and stops it. Returns the cluster and node 3's only WAL segment. */
const writtenStore = async (): Promise<{ cluster: PaxosCluster; segment: string }> => {
  const cluster = await PaxosCluster.make()
  await cluster.startAll()
  const client = cluster.client()
  for (let i = 1; i <= 20; i++) assert.strictEqual(await client.execute(`put a ${i}`), "ok")
  assert.deepEqual(await client.everywhere("get a"), ["20", "20", "20"])
  for (const id of cluster.ids) {
    const startMs = performance.now()
    const { code } = await cluster.program(id).stop("SIGTERM")
    assert.strictEqual(code, 0)
    // Shutdown must be prompt even though streams to the peers and the client are open.
    assert.isBelow(performance.now() - startMs, 2_000)
  }
  const data = cluster.dataDir(3)
  assert.deepEqual(readdirSync(data), ["epochs", "key.pem", "lock", "wal-0000000001"])
  return { cluster, segment: join(data, "wal-0000000001") }
}

it("quorate-kv serve stops promptly, rejects a corrupt WAL and repairs a torn write", async () => {
  const { cluster, segment } = await writtenStore()
  removePreallocated(segment)
  const whole = readFileSync(segment)
  const copy = join(cluster.folder, "copy")
  cpSync(segment, copy)

  const middle = Math.floor(whole.length / 2)
  const damaged = Buffer.from(whole)
  damaged[middle] = damaged[middle]! ^ 1
  writeFileSync(segment, damaged)
  const line = await getRejection(cluster.run(3))
  assert.isTrue(line.startsWith(`${segment} at byte `), line)
  assert.match(
    line,
    /: write-ahead log is corrupt: block \d+ is unreadable, but later data follows at /
  )
  assert.match(
    line,
    /; do not delete any files; restore the data directory to its exact latest state /
  )
  assert.deepEqual(readFileSync(segment), damaged)

  cpSync(copy, segment)
  // Peers may have received anything that was fully written, so only additional bytes can be torn.
  appendFileSync(segment, whole.subarray(0, 3))
  await cluster.start(3)
  await cluster
    .program(3)
    .prints(/WARN node 3: log tail truncated: .*: discarded 3 .* bytes at byte /)
  await Promise.all([cluster.start(1), cluster.start(2)])
  const client = cluster.client()
  assert.strictEqual(await client.execute("cas a 20 21"), "ok")
  assert.deepEqual(await client.everywhere("get a"), ["21", "21", "21"])
})
