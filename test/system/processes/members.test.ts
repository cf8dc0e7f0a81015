/** Changes the members of a group by replacing its group file, while clients write. */
import { copyFileSync, rmSync } from "node:fs"
import { join } from "node:path"
import { assert, it } from "vitest"
import { eventually } from "../../support/eventually.ts"
import { PaxosCluster } from "../../support/processes/paxosCluster.ts"
import { PbftCluster } from "../../support/processes/pbftCluster.ts"
import { Payers } from "../../support/processes/pbftPayers.ts"
import { KV, type ProcessGroup } from "../../support/processes/processGroup.ts"
import { findFreePorts, runSource } from "../../support/processes/program.ts"

/** Increments its own key with compare-and-set, so a lost or duplicated command fails the test. */
class Counter {
  count = 0
  readonly key: string
  private readonly ended: Promise<void>
  private stopping = false

  constructor(cluster: PaxosCluster, key: string) {
    this.key = key
    this.ended = this.run(cluster.client())
  }

  private async run({ execute }: ReturnType<PaxosCluster["client"]>): Promise<void> {
    assert.strictEqual(await execute(`put ${this.key} 0`), "ok")
    while (!this.stopping) {
      const command = `cas ${this.key} ${this.count} ${this.count + 1}`
      assert.strictEqual(await execute(command), "ok", command)
      this.count++
      assert.strictEqual(await execute(`get ${this.key}`), String(this.count))
    }
  }

  async stop(): Promise<void> {
    this.stopping = true
    await this.ended
  }
}

/** Adds a member in place of the `removed` ones, and waits until it has the state. */
const add = async (group: ProcessGroup, id: number, ...removed: ReadonlyArray<number>) => {
  const [address, key] = [`127.0.0.1:${(await findFreePorts(1))[0]}`, group.createDataDir(id)]
  const active = group.changeMembers(removed, { id, address, key })
  await group.start(id)
  await group.program(id).prints(active)
}

/** Waits for every counter to make progress, stops the counters, and verifies their values. */
const check = async (cluster: PaxosCluster, counters: ReadonlyArray<Counter>): Promise<void> => {
  const counts = counters.map(({ count }) => count)
  await eventually(() => assert.isTrue(counters.every(({ count }, i) => count > counts[i]!)))
  await Promise.all(counters.map((counter) => counter.stop()))
  const { execute } = cluster.client()
  for (const { key, count } of counters)
    assert.strictEqual(await execute(`get ${key}`), String(count))
}

it("quorate-kv replaces, adds and removes nodes without disrupting commands", async () => {
  const cluster = await PaxosCluster.make()
  await cluster.startAll()
  const counters = ["a", "b", "c"].map((key) => new Counter(cluster, key))
  await add(cluster, 4, 3)
  await cluster.program(3).stop("SIGTERM")

  // A mistake changes nothing, so its correction has the same epoch.
  cluster.changeMembers([], { id: 5, address: "127.0.0.1:1", key: cluster.makeKey("unreachable") })
  await cluster.program(2).prints(/epoch 3 is waiting: cannot reach node 5 \(127.0.0.1:1\)/)
  cluster.update({ epoch: 2 })
  await add(cluster, 5, 5)

  await cluster.program(2).prints(cluster.changeMembers([1]))
  await cluster.program(1).prints(/no longer a member and can be stopped/)
  await cluster.program(1).stop("SIGTERM")
  const restarted = await cluster.run(1).ended
  assert.deepEqual([restarted.code, /no longer a member/.test(restarted.stderr)], [0, true])
  await check(cluster, counters)
})

it("a member that was down during a change catches up from an outdated group file", async () => {
  const cluster = await PaxosCluster.make()
  const old = join(cluster.folder, "old.json")
  copyFileSync(cluster.groupFile, old)
  await cluster.startAll()
  const counters = ["a", "b", "c"].map((key) => new Counter(cluster, key))
  await cluster.kill(1)
  await add(cluster, 4, 1)
  await cluster.kill(3)
  await add(cluster, 5)
  // Wait until no member retains the last epoch in node 3's data directory.
  for (const id of [2, 4]) await cluster.program(id).prints(/epoch ended: epoch 2/)
  await cluster.start(3, "--group", old)
  const { stdout, stderr } = await runSource(KV, ["get", "a", "--group", old]).ended
  assert.match(stdout, /^\d+\n$/, stderr)
  await cluster.kill(2)
  await check(cluster, counters)
  // After a restart, the members resume from the epochs in their data directories.
  for (const id of [3, 4, 5]) await cluster.kill(id)
  for (const id of [2, 3, 4, 5]) await cluster.start(id)
  const { execute } = cluster.client()
  assert.strictEqual(await execute("get a"), String(counters[0]!.count))
})

it("a member that has lost its log never runs again, and a new member replaces it", async () => {
  const cluster = await PaxosCluster.make({ keys: true, clients: "any" })
  await cluster.startAll()
  const counter = new Counter(cluster, "a")
  await cluster.kill(2)
  const getError = async (...flags: Array<string>) => (await cluster.run(2, ...flags).ended).stderr
  const copy = join(cluster.folder, "copy.pem")
  copyFileSync(cluster.keyFile(2), copy)
  for (const name of ["wal-0000000001", "epochs"]) {
    rmSync(join(cluster.dataDir(2), name))
    assert.match(await getError(), /data directory is empty or missing; .* replace this node/)
  }
  cluster.loseDisk(2)
  assert.match(await getError("--key", copy), /data directory is empty or missing/)
  cluster.createDataDir(2)
  assert.match(await getError(), /key mismatch/)
  assert.match(await getError("--key", copy), /must use the key in its data directory/)

  await add(cluster, 4, 2)
  // Node 4 has the state, so the group can tolerate the loss of another node.
  await cluster.kill(1)
  await check(cluster, [counter])
})

it("a membership change takes effect only after the new member has the state", async () => {
  const cluster = await PaxosCluster.make()
  await cluster.startAll()
  assert.strictEqual(await cluster.client().execute("put a 1"), "ok")
  const [four, metrics] = await findFreePorts(2)
  const isReady = async () => (await fetch(`http://127.0.0.1:${metrics}/readyz`)).ok
  const old = cluster.client()
  assert.strictEqual(await old.execute("get a"), "1")
  const key = cluster.createDataDir(4)
  const active = cluster.changeMembers([3], { id: 4, address: `127.0.0.1:${four}`, key })
  // This limit prevents node 4 from completing a state transfer.
  cluster.limits = { fetchBytesMax: 0 }
  await cluster.start(4, "--metrics", `${metrics}`)
  for (const id of [1, 2]) await cluster.program(id).prints(/is waiting: node 4 .* is downloading/)
  assert.strictEqual(await old.execute("put a 2"), "ok")
  assert.isFalse(await isReady())
  for (const id of cluster.ids) assert.notMatch(cluster.program(id).stdout, /membership changed/)

  await cluster.kill(4)
  cluster.limits = undefined
  await cluster.start(4, "--metrics", `${metrics}`)
  await cluster.program(4).prints(active)
  await eventually(isReady)
})

it("the PBFT ledger replaces a replica while another one is Byzantine", async () => {
  const cluster = await PbftCluster.make()
  await cluster.startWithAttacker("forge")
  const payers = new Payers(cluster)
  await payers.more(30)
  await add(cluster, 5, 4)
  await cluster.kill(4)
  await payers.more(30)
  await payers.stop()
})
