/** Tests membership changes of the key-value store while clients write. */
import { copyFileSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { assert, it } from "vitest"
import { eventually } from "../../support/eventually.ts"
import { PaxosCluster } from "../../support/processes/paxosCluster.ts"
import { KV } from "../../support/processes/processGroup.ts"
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

/** Runs a `members` command, starts `newcomer` unless it is 0, and returns the command's output. */
const change = async (
  cluster: PaxosCluster,
  newcomer: number,
  ...args: ReadonlyArray<string>
): Promise<string> => {
  const command = runSource(KV, ["members", ...args, "--group", cluster.groupFile])
  if (newcomer > 0) {
    const [, file] = await command.prints(/waiting for node \d; .* --group (\S+)|try again after/)
    // On a fast machine, the change may be rejected because earlier epochs have not ended yet.
    if (file === undefined) return await change(cluster, newcomer, ...args)
    await cluster.start(newcomer, "--group", file, "--init")
  }
  const { code, stdout, stderr } = await command.ended
  assert.strictEqual(code, 0, stderr)
  return stdout
}

/** Starts a membership change whose new member never runs, and then interrupts the command. */
const giveUp = async (cluster: PaxosCluster, ...args: ReadonlyArray<string>): Promise<void> => {
  const command = runSource(KV, ["members", ...args, "--group", cluster.groupFile])
  await command.prints(/waiting for node/)
  await command.stop("SIGINT")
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

it("quorate-kv members replaces, adds and removes nodes without disrupting commands", async () => {
  const cluster = await PaxosCluster.make({ limits: { epochLingerMs: 2_000 } })
  await cluster.startAll("--init")
  const counters = ["a", "b", "c"].map((key) => new Counter(cluster, key))
  const [four, five] = await findFreePorts(2)

  const replaced = await change(cluster, 4, "replace", "3", `4=127.0.0.1:${four}`)
  assert.strictEqual(
    replaced,
    "membership changed: the members are 1, 2, 4; you can now stop node 3\n"
  )
  await cluster.program(3).stop("SIGTERM")
  await giveUp(cluster, "add", "5=127.0.0.1:1")
  assert.match(await change(cluster, 0, "list"), /^epoch 3, announced: .* 5=127.0.0.1:1; /m)
  assert.match(
    await change(cluster, 0, "cancel"),
    /^membership change canceled: .* 5=127.0.0.1:1\n$/
  )
  // The next change supersedes this abandoned one.
  await giveUp(cluster, "add", "5=127.0.0.1:2")
  const added = await change(cluster, 5, "add", `5=127.0.0.1:${five}`)
  assert.strictEqual(added, "membership changed: the members are 1, 2, 4, 5\n")
  const removed = await change(cluster, 0, "remove", "1")
  assert.strictEqual(
    removed,
    "membership changed: the members are 2, 4, 5; you can now stop node 1\n"
  )
  await cluster.program(1).stop("SIGTERM")
  await check(cluster, counters)
})

it("a member that was down during a change catches up from an outdated group file", async () => {
  const cluster = await PaxosCluster.make({ limits: { epochLingerMs: 1_600 } })
  const old = join(cluster.folder, "old.json")
  copyFileSync(cluster.groupFile, old)
  await cluster.startAll("--init")
  const counters = ["a", "b", "c"].map((key) => new Counter(cluster, key))
  const [four, five] = await findFreePorts(2)
  await cluster.kill(1)
  await change(cluster, 4, "replace", "1", `4=127.0.0.1:${four}`)
  await cluster.kill(3)
  await change(cluster, 5, "add", `5=127.0.0.1:${five}`)
  // Wait until no member retains the last epoch in node 3's data directory.
  await eventually(async () => /^epoch 3.*\n$/.test(await change(cluster, 0, "list")), 500)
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

it("quorate-kv members replaces a member that lost its disk under the same node ID", async () => {
  const cluster = await PaxosCluster.make()
  await cluster.startAll("--init")
  const counter = new Counter(cluster, "a")
  await cluster.kill(2)
  rmSync(cluster.dataDir(2), { recursive: true })
  const { nodes } = JSON.parse(readFileSync(cluster.groupFile, "utf8"))
  const printed = await change(cluster, 2, "replace", "2", `2=${nodes[1].address}`)
  assert.strictEqual(printed, "membership changed: the members are 1, 2, 3\n")
  // Node 2 has the state again, so the cluster can tolerate the loss of another node.
  await cluster.kill(1)
  await check(cluster, [counter])
})

it("quorate-kv rejoin quarantines a corrupt log and restores the node in one command", async () => {
  const cluster = await PaxosCluster.make()
  await cluster.startAll("--init")
  const client = cluster.client()
  assert.deepEqual(await client.everywhere("put a 1"), ["ok", "ok", "ok"])
  const data = cluster.dataDir(2)
  const rejoin = () =>
    runSource(KV, ["rejoin", "--group", cluster.groupFile, "--id", "2", "--data-dir", data])
  assert.match((await rejoin().ended).stderr, /is locked by .*; stop that process first/)

  await cluster.kill(2)
  const log = join(data, "wal-0000000001")
  const corrupt = readFileSync(log).fill(0, 0, 1)
  writeFileSync(log, corrupt)
  assert.match((await cluster.run(2).ended).stderr, /is corrupt: .* with "rejoin" instead of/)
  const rejoining = rejoin()
  await rejoining.prints(/node 2 rejoined the group/)
  assert.deepEqual(readFileSync(join(data, "quarantine", "wal-0000000001")), corrupt)
  assert.strictEqual(await client.execute("cas a 1 2"), "ok")

  // The node restarts with its usual command, and completes a quorum.
  await rejoining.stop("SIGKILL")
  await cluster.start(2)
  await cluster.kill(1)
  assert.strictEqual(await client.execute("get a"), "2")
})

it("a membership change takes effect only after the new member has the state", async () => {
  const cluster = await PaxosCluster.make()
  await cluster.startAll("--init")
  assert.strictEqual(await cluster.client().execute("put a 1"), "ok")
  const [four, metrics] = await findFreePorts(2)
  const isReady = async () => (await fetch(`http://127.0.0.1:${metrics}/readyz`)).ok
  const args = ["members", "replace", "3", `4=127.0.0.1:${four}`, "--group", cluster.groupFile]
  const stopped = runSource(KV, args)
  const [, file] = await stopped.prints(/waiting for node 4; .* --group (\S+)/)
  // This limit prevents node 4 from completing a state transfer.
  cluster.limits = { fetchBytesMax: 0 }
  await cluster.start(4, "--group", file!, "--init", "--metrics", `${metrics}`)
  await stopped.prints(
    /^state transfer in progress: the change is waiting for node 4 to catch up$/m
  )
  assert.isFalse(await isReady())
  assert.match(await change(cluster, 0, "list"), /^epoch 1, active: .*\nepoch 2, announced: /)
  await stopped.stop("SIGINT")
  assert.strictEqual(stopped.stdout, "")

  const again = runSource(KV, args)
  await again.prints(/^state transfer in progress: .* node 4 /m)
  await cluster.kill(4)
  await again.prints(/^waiting for node 4/m)
  cluster.limits = undefined
  await cluster.start(4, "--group", file!, "--metrics", `${metrics}`)
  const { code, stdout, stderr } = await again.ended
  assert.strictEqual(code, 0, stderr)
  assert.strictEqual(
    stdout,
    "membership changed: the members are 1, 2, 4; you can now stop node 3\n"
  )
  await eventually(isReady)
})
