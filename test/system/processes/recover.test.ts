/** Tests disaster recovery after permanent quorum loss, from a data directory. */
import { readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { assert, it } from "vitest"
import { eventually } from "../../support/eventually.ts"
import { PaxosCluster } from "../../support/processes/paxosCluster.ts"
import { KV } from "../../support/processes/processGroup.ts"
import { type ExitResult, findFreePorts, runSource } from "../../support/processes/program.ts"
import { findExposedPaths } from "../../support/storage/filePermissions.ts"

const recover = (...args: ReadonlyArray<string>): Promise<ExitResult> =>
  runSource("cli/main.ts", ["recover", ...args]).ended

/** Returns the name and contents of every file under a directory. */
const contents = (folder: string): ReadonlyArray<readonly [string, string]> =>
  readdirSync(folder, { recursive: true, encoding: "utf8" })
    .filter((name) => statSync(join(folder, name)).isFile())
    .map((name) => [name, readFileSync(join(folder, name), "latin1")])

it("quorate recover rebuilds a store from one replica, losing only writes it missed", async () => {
  const cluster = await PaxosCluster.make({ keys: true, clients: "any" })
  await cluster.startAll()
  const clients = ["a", "b", "c"].map((key) => ({ key, count: 0, ...cluster.client() }))
  // All replicas acknowledge each write, including the replica that will survive.
  const load = clients.map(async (client) => {
    for (;;) {
      await client.everywhere(`put ${client.key} ${client.count + 1}`)
      client.count++
    }
  })
  for (const running of load) running.catch(() => {})
  await eventually(() => assert.isTrue(clients.every(({ count }) => count > 10)))
  await cluster.kill(2)
  const { execute } = cluster.client()
  assert.strictEqual(await execute("put late 1"), "ok")
  const kv = async (group: string, ...args: ReadonlyArray<string>) =>
    (await runSource(KV, [...args, "--group", group]).ended).stdout
  const last = JSON.parse(await kv(cluster.groupFile, "get", "late", "--json"))
  for (const id of [1, 3]) await cluster.kill(id)
  rmSync(cluster.dataDir(3), { recursive: true })

  const [data, out] = [cluster.dataDir(2), join(cluster.folder, "left")]
  const before = contents(data)
  const made = await recover(
    "--group",
    cluster.groupFile,
    "--id=2",
    "--data-dir",
    data,
    "--out",
    out
  )
  assert.strictEqual(made.code, 0, made.stderr)
  assert.match(
    made.stdout,
    /^Recovered group "paxos-kv" with node 2 as its only.*slots 1 to \d+\n\nIf other members /s
  )
  assert.deepStrictEqual(contents(data), before)
  assert.deepStrictEqual(findExposedPaths(out), [])
  const group = `${out}.json`
  const serve = (...args: ReadonlyArray<string>) => runSource(KV, ["serve", ...args])
  const survivor = serve("--group", group, "--id", "2", "--data-dir", out)
  for (const { key, count } of clients) {
    // One more write may have been in flight.
    const value = Number(await kv(group, "get", key))
    assert.include([count, count + 1], value)
  }
  assert.strictEqual(await kv(group, "get", "late"), "(nil)\n")
  // The lost store used these revisions for different writes, so a watch must not resume.
  const seen = `${last.revision}@${last.clusterId}`
  const watch = await runSource(KV, ["watch", "a", "--after", seen, "--group", group]).ended
  assert.match(watch.stderr, /the history was compacted or the store was restored/)

  const [port] = await findFreePorts(1)
  const solo = JSON.parse(readFileSync(group, "utf8"))
  const added = { id: 4, address: `127.0.0.1:${port}`, key: cluster.createDataDir(4) }
  const nodes = [...solo.nodes, added]
  writeFileSync(group, JSON.stringify({ ...solo, epoch: solo.epoch + 1, nodes }))
  const newcomer = serve("--group", group, "--id", "4", "--data-dir", cluster.dataDir(4))
  await newcomer.prints(/epoch 1001 is active/)
  const old = cluster.run(1)
  await old.prints(/data quarantined: epoch 1 has ended .* was recovered from index .* moved to /)
  await survivor.prints(/excluded member reconnected: node 1 \(\S+\) was removed by disaster/)
  // The lost writes can be recovered from the quarantined data while both nodes are running.
  const [free] = await findFreePorts(1)
  const inspectionDir = join(cluster.folder, "look")
  const aside = [
    "--data-dir",
    join(cluster.dataDir(1), "quarantined-epochs"),
    "--out",
    inspectionDir
  ]
  const member = ["--group", cluster.groupFile, "--id=1", "--address", `127.0.0.1:${free}`]
  assert.include((await recover(...aside, ...member.slice(0, 3))).stderr, "requires --address")
  const read = await recover(...aside, ...member)
  assert.strictEqual(read.code, 0, read.stderr)
  serve("--group", `${inspectionDir}.json`, "--id", "1", "--data-dir", inspectionDir)
  assert.strictEqual(await kv(`${inspectionDir}.json`, "get", "late"), "1\n")

  // Recover a second time, while the state still spans the WALs of two epochs.
  assert.strictEqual(await kv(group, "put", "late", "2"), "ok\n")
  const values = await kv(group, "range", "")
  await survivor.stop("SIGKILL")
  await newcomer.stop("SIGKILL")
  const second = join(cluster.folder, "tick")
  const more = await recover("--group", group, "--id=2", "--data-dir", out, "--out", second)
  assert.strictEqual(more.code, 0, more.stderr)
  serve("--group", `${second}.json`, "--id", "2", "--data-dir", second)
  assert.strictEqual(await kv(`${second}.json`, "range", ""), values)
})
